"""Loads libnghttp2 at run time, so that building fastkv needs no headers and only the etcd port needs the library."""

from posix.dlfcn cimport RTLD_NOW, dlerror, dlopen, dlsym

cdef Library functions
cdef bint is_loaded = False


cdef int bind(void* handle, void* member, bytes name) except -1:
    """Store the address of a function in a member of `functions`."""
    cdef bytes symbol = b"nghttp2_" + name
    cdef void* address = dlsym(handle, symbol)
    if address == NULL:
        raise OSError(f"libnghttp2 is too old: it has no function {symbol.decode()}")
    (<void**>member)[0] = address
    return 0


cdef int bind_setter(void* handle, void* member, bytes event) except -1:
    return bind(handle, member, b"session_callbacks_set_" + event + b"_callback")


cdef const Library* library() except NULL:
    global is_loaded
    cdef void* handle
    if is_loaded:
        return &functions
    handle = dlopen(b"libnghttp2.so.14", RTLD_NOW)
    if handle == NULL:
        raise OSError(dlerror().decode(errors="replace"))
    bind(handle, &functions.session_callbacks_new, b"session_callbacks_new")
    bind_setter(handle, &functions.set_on_begin_headers, b"on_begin_headers")
    bind_setter(handle, &functions.set_on_header, b"on_header")
    bind_setter(handle, &functions.set_on_frame_recv, b"on_frame_recv")
    bind_setter(handle, &functions.set_on_frame_send, b"on_frame_send")
    bind_setter(handle, &functions.set_on_data_chunk_recv, b"on_data_chunk_recv")
    bind_setter(handle, &functions.set_on_stream_close, b"on_stream_close")
    bind(handle, &functions.option_new, b"option_new")
    bind(handle, &functions.option_set_no_auto_window_update, b"option_set_no_auto_window_update")
    bind(handle, &functions.option_set_no_closed_streams, b"option_set_no_closed_streams")
    bind(handle, &functions.option_set_no_http_messaging, b"option_set_no_http_messaging")
    if dlsym(handle, b"nghttp2_option_set_stream_reset_rate_limit") != NULL:
        bind(handle, &functions.option_set_stream_reset_rate_limit, b"option_set_stream_reset_rate_limit")
    bind(handle, &functions.session_server_new2, b"session_server_new2")
    bind(handle, &functions.session_del, b"session_del")
    bind(handle, &functions.session_mem_recv, b"session_mem_recv")
    bind(handle, &functions.session_mem_send, b"session_mem_send")
    bind(handle, &functions.session_want_read, b"session_want_read")
    bind(handle, &functions.session_want_write, b"session_want_write")
    bind(handle, &functions.session_resume_data, b"session_resume_data")
    bind(handle, &functions.session_set_local_window_size, b"session_set_local_window_size")
    bind(handle, &functions.session_consume_connection, b"session_consume_connection")
    bind(handle, &functions.session_get_stream_local_window_size, b"session_get_stream_local_window_size")
    bind(handle, &functions.submit_window_update, b"submit_window_update")
    bind(handle, &functions.session_terminate_session, b"session_terminate_session")
    bind(handle, &functions.session_get_last_proc_stream_id, b"session_get_last_proc_stream_id")
    bind(handle, &functions.session_get_stream_remote_close, b"session_get_stream_remote_close")
    bind(handle, &functions.submit_rst_stream, b"submit_rst_stream")
    bind(handle, &functions.submit_shutdown_notice, b"submit_shutdown_notice")
    bind(handle, &functions.submit_settings, b"submit_settings")
    bind(handle, &functions.submit_response, b"submit_response")
    bind(handle, &functions.submit_trailer, b"submit_trailer")
    bind(handle, &functions.submit_goaway, b"submit_goaway")
    bind(handle, &functions.strerror, b"strerror")
    is_loaded = True
    return &functions


def load():
    """Load the library. Raises OSError if it is missing or too old."""
    library()
