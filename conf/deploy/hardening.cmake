# The compiler options of release builds: Debian 13's hardening=+all, with level 3 of _FORTIFY_SOURCE. The libraries that
# are built from source get this file as CMAKE_PROJECT_INCLUDE. tests/long/hardening.py checks the result.

add_compile_options(-fstack-protector-strong -D_FORTIFY_SOURCE=3)
if(NOT CMAKE_SYSTEM_PROCESSOR STREQUAL arm)    # clang has no stack probes for 32-bit ARM
    add_compile_options(-fstack-clash-protection)
endif()
if(CMAKE_SYSTEM_PROCESSOR STREQUAL x86_64)
    add_compile_options(-fcf-protection)
elseif(CMAKE_SYSTEM_PROCESSOR STREQUAL aarch64)
    add_compile_options(-mbranch-protection=standard)
endif()
