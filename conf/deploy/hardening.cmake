# The compiler options of Debian 13's hardening=+all, for release builds. The libraries that are built from source get this file as
# CMAKE_PROJECT_INCLUDE. tests/long/hardening.py checks the result.
# Debian's compilers make position-independent code by default.

add_compile_options(-fstack-protector-strong -fstack-clash-protection -D_FORTIFY_SOURCE=2)
if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    add_compile_options(-fcf-protection)
elseif(CMAKE_SYSTEM_PROCESSOR STREQUAL aarch64)
    add_compile_options(-mbranch-protection=standard)
endif()
