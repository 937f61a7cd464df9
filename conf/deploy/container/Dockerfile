# The broker's image, with the directories, ports, variables and command names of EMQX's image.
#
#   docker build --platform linux/amd64 -f conf/deploy/container/Dockerfile -t mainspring .
#
# PACKAGES_FROM=prebuilt takes the packages from build/package instead of compiling them.
# MAINSPRING_COMMIT=$(git rev-parse HEAD) gives --version its commit, because the build does not see .git.
ARG BASE=debian:12-slim
ARG MICROMAMBA=mambaorg/micromamba:2
ARG PACKAGES_FROM=source

FROM ${MICROMAMBA} AS micromamba

FROM ${BASE} AS source
COPY --from=micromamba /bin/micromamba /usr/local/bin/
COPY conf/deploy/dev/install-tools.sh /tmp/
RUN apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends ca-certificates \
    && /tmp/install-tools.sh
WORKDIR /src
COPY CHANGELOG.md CMakeLists.txt CMakePresets.json LICENSE dev ./
COPY auth auth
COPY bridge bridge
COPY broker broker
COPY cluster cluster
COPY conf conf
COPY docs docs
COPY loadtest loadtest
COPY storage storage
ARG MAINSPRING_COMMIT
RUN ./dev package && mv build/package /package

FROM scratch AS prebuilt
COPY build/package /package

FROM ${PACKAGES_FROM} AS packages

FROM ${BASE}
COPY --from=packages /package /tmp/package
RUN apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq upgrade -y \
    && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends curl \
        /tmp/package/mainspring_*.deb /tmp/package/mainspring-tools_*.deb \
    && rm -rf /tmp/package /var/lib/apt/lists/* /var/cache/apt/* \
    && groupadd --gid 1000 emqx && useradd --uid 1000 --gid 1000 --home-dir /opt/emqx emqx \
    && install -d /opt/emqx/bin && install -d -o 1000 -g 1000 /opt/emqx/data /opt/emqx/etc /opt/emqx/log \
    && mv /etc/mainspring/acl.conf /opt/emqx/etc/ \
    && ln -s /opt/emqx/etc/base.hocon /etc/mainspring/base.hocon \
    && ln -s /usr/bin/mainspring /opt/emqx/bin/emqx && ln -s /usr/bin/mainspring /opt/emqx/bin/emqx_ctl
COPY conf/deploy/container/mainspring.conf /etc/mainspring/mainspring.conf
COPY conf/deploy/container/docker-entrypoint.sh conf/deploy/container/mainspring-backup conf/deploy/container/mainspring-upload \
    conf/deploy/container/mainspring-zone /usr/bin/

LABEL org.opencontainers.image.version=0.8.0
ENV EMQX_ETC_DIR=/opt/emqx/etc EMQX_LOG_DIR=/opt/emqx/log MAINSPRING_IMAGE=1
USER 1000:1000
WORKDIR /opt/emqx
VOLUME ["/opt/emqx/data", "/opt/emqx/log"]
EXPOSE 1883 8883 8083 8084 18083 18084 4370
ENTRYPOINT ["/usr/bin/docker-entrypoint.sh"]
CMD ["/opt/emqx/bin/emqx", "foreground"]
