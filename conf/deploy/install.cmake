# What `cmake --install` does beside the program itself. CMakeLists.txt sets PROGRAM, SOURCE, BUILD, BINDIR, DATADIR, MANDIR,
# ETC and EMQX_NAMES; the prefix may be another one than when it was configured.
set(prefix "${CMAKE_INSTALL_PREFIX}")    # file(INSTALL) puts DESTDIR before it, nobody else does

if(EMQX_NAMES)
    foreach(name emqx emqx_ctl)
        file(CREATE_LINK mainspring "$ENV{DESTDIR}${prefix}/${BINDIR}/${name}" SYMBOLIC)
    endforeach()
endif()

# The man page and the completion are what the program says of itself.
execute_process(COMMAND "${PROGRAM}" man OUTPUT_FILE "${BUILD}/mainspring.1" COMMAND_ERROR_IS_FATAL ANY)
execute_process(COMMAND "${PROGRAM}" completion OUTPUT_FILE "${BUILD}/completion.bash" COMMAND_ERROR_IS_FATAL ANY)
file(INSTALL "${BUILD}/mainspring.1" DESTINATION "${prefix}/${MANDIR}/man1")
foreach(tool mainspring-bench mainspring-modbus mainspring-plantsim)
    if(EXISTS "${BUILD}/${tool}")
        execute_process(COMMAND "${BUILD}/${tool}" --help COMMAND "${SOURCE}/conf/deploy/man/render" ${tool}
            OUTPUT_FILE "${BUILD}/${tool}.1" COMMAND_ERROR_IS_FATAL ANY)
        file(INSTALL "${BUILD}/${tool}.1" DESTINATION "${prefix}/${MANDIR}/man1")
    endif()
endforeach()
foreach(name mainspring emqx emqx_ctl)
    file(INSTALL "${BUILD}/completion.bash" DESTINATION "${prefix}/${DATADIR}/bash-completion/completions" RENAME ${name})
endforeach()

set(BIN "${prefix}/${BINDIR}")
# A unit that names a missing group does not start. Debian always has this one.
execute_process(COMMAND getent group dialout OUTPUT_VARIABLE entry)
string(REGEX MATCH "^dialout" SERIAL_GROUP "${entry}")
configure_file("${SOURCE}/conf/deploy/mainspring.service" "${BUILD}/mainspring.service" @ONLY)
file(INSTALL "${BUILD}/mainspring.service" DESTINATION "${prefix}/lib/systemd/system")
# These two are links into the chart, and file(INSTALL) would copy the links.
file(INSTALL "${SOURCE}/conf/deploy/prometheus" DESTINATION "${prefix}/${DATADIR}/mainspring" PATTERN mainspring.rules.yml EXCLUDE)
set(chart_files "${SOURCE}/conf/deploy/helm/mainspring/files")
file(INSTALL "${chart_files}/alerts.yml" DESTINATION "${prefix}/${DATADIR}/mainspring/prometheus" TYPE FILE RENAME mainspring.rules.yml)
file(INSTALL "${chart_files}/dashboard.json" DESTINATION "${prefix}/${DATADIR}/mainspring/grafana" TYPE FILE RENAME mainspring.json)
file(INSTALL "${SOURCE}/conf/mainspring.conf" "${SOURCE}/conf/reference.md" DESTINATION "${prefix}/${DATADIR}/doc/mainspring")
execute_process(COMMAND "${SOURCE}/conf/deploy/manual/build.py" pages "$ENV{DESTDIR}${prefix}/${DATADIR}/doc/mainspring/docs"
    COMMAND_ERROR_IS_FATAL ANY)
if(EXISTS "${BUILD}/manual")    # not below doc/, which slim container images leave out
    file(INSTALL "${BUILD}/manual" DESTINATION "${prefix}/${DATADIR}/mainspring")
endif()
file(GLOB notices "${BUILD}/copyright.*")    # of the libraries that are inside the program
file(INSTALL ${notices} DESTINATION "${prefix}/${DATADIR}/doc/mainspring")

# What an operator has changed stays.
foreach(file conf/deploy/mainspring.conf conf/acl.conf)
    get_filename_component(name "${file}" NAME)
    if(NOT EXISTS "$ENV{DESTDIR}${ETC}/${name}")
        file(INSTALL "${SOURCE}/${file}" DESTINATION "${ETC}")
    endif()
endforeach()
