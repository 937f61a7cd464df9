/* What mainspring-edge leaves out of Debian's archives, besides rocksdb-unused.txt. */

/* Without pcre2_jit_compile() (static_start.c), no pattern has machine code, and nothing calls these. */
PROVIDE(__wrap_pcre2_jit_match_8 = left_out);
PROVIDE(__wrap__pcre2_jit_free_8 = left_out);
PROVIDE(__wrap__pcre2_jit_check_exec_8 = left_out);
PROVIDE(__wrap__pcre2_jit_get_size_8 = left_out);

/* No C++ exception passes through these C libraries, so they need no unwind tables. */
SECTIONS {
    /DISCARD/ : {
        *libcrypto.a:*(.eh_frame) *libssl.a:*(.eh_frame) *libcurl.a:*(.eh_frame) *libwebsockets.a:*(.eh_frame)
        *libuv.a:*(.eh_frame) *libevent_core.a:*(.eh_frame) *libpcre2-8.a:*(.eh_frame) *libraft.a:*(.eh_frame)
        *libcrypt.a:*(.eh_frame) *libjansson.a:*(.eh_frame) *libzstd.a:*(.eh_frame) *liblz4.a:*(.eh_frame)
        *libz.a:*(.eh_frame) *libm-*.a:*(.eh_frame)
    }
}
INSERT AFTER .bss;
