# The part of libnghttp2's stable ABI that the server uses. See nghttp2.pyx.

from libc.stdint cimport int32_t, uint8_t, uint32_t, uint64_t


cdef enum:
    FRAME_DATA = 0
    FRAME_HEADERS = 1
    FLAG_END_STREAM = 0x01
    DATA_EOF = 0x01
    DATA_NO_END_STREAM = 0x02
    HEADER_NO_COPY = 0x06           # the name and the value outlive the frame
    SETTING_MAX_STREAMS = 3
    SETTING_MAX_HEADER_BYTES = 6
    ERROR_DEFERRED = -508
    ERROR_CALLBACK = -902


# The first member of every frame.
cdef struct FrameHeader:
    size_t length
    int32_t stream_id
    uint8_t type
    uint8_t flags


cdef struct Header:
    const char* name
    const char* value
    size_t name_bytes
    size_t value_bytes
    uint8_t flags


cdef struct Setting:
    int32_t number
    uint32_t value


# `source` points to the `source` of the DataProvider.
ctypedef ssize_t (*ReadData)(
    void* session, int32_t stream_id, uint8_t* out, size_t nbytes, uint32_t* flags, void** source, void* user,
) noexcept
ctypedef int (*OnFrame)(void* session, const FrameHeader* frame, void* user) noexcept
ctypedef int (*OnHeader)(
    void* session, const FrameHeader* frame, const char* name, size_t name_bytes, const char* value, size_t value_bytes,
    uint8_t flags, void* user,
) noexcept
ctypedef int (*OnData)(
    void* session, uint8_t flags, int32_t stream_id, const uint8_t* data, size_t nbytes, void* user) noexcept
ctypedef int (*OnStreamClose)(void* session, int32_t stream_id, uint32_t error_code, void* user) noexcept


cdef struct DataProvider:
    void* source
    ReadData read


# Each member is the function `nghttp2_` + its name, except that `set_` stands for `session_callbacks_set_…_callback`.
cdef struct Library:
    int (*session_callbacks_new)(void** callbacks) noexcept
    void (*set_on_begin_headers)(void* callbacks, OnFrame callback) noexcept
    void (*set_on_header)(void* callbacks, OnHeader callback) noexcept
    void (*set_on_frame_recv)(void* callbacks, OnFrame callback) noexcept
    void (*set_on_frame_send)(void* callbacks, OnFrame callback) noexcept
    void (*set_on_data_chunk_recv)(void* callbacks, OnData callback) noexcept
    void (*set_on_stream_close)(void* callbacks, OnStreamClose callback) noexcept
    int (*option_new)(void** options) noexcept
    void (*option_set_no_closed_streams)(void* options, int enabled) noexcept
    void (*option_set_no_http_messaging)(void* options, int enabled) noexcept
    void (*option_set_no_auto_window_update)(void* options, int enabled) noexcept
    # NULL in releases that do not limit resets.
    void (*option_set_stream_reset_rate_limit)(void* options, uint64_t burst, uint64_t per_s) noexcept
    int (*session_server_new2)(void** session, const void* callbacks, void* user, const void* options) noexcept
    void (*session_del)(void* session) noexcept
    ssize_t (*session_mem_recv)(void* session, const uint8_t* data, size_t nbytes) noexcept
    ssize_t (*session_mem_send)(void* session, const uint8_t** data) noexcept
    int (*session_want_read)(void* session) noexcept
    int (*session_want_write)(void* session) noexcept
    int (*session_resume_data)(void* session, int32_t stream_id) noexcept
    int (*session_set_local_window_size)(void* session, uint8_t flags, int32_t stream_id, int32_t nbytes) noexcept
    int (*session_consume_connection)(void* session, size_t nbytes) noexcept
    int32_t (*session_get_stream_local_window_size)(void* session, int32_t stream_id) noexcept
    int (*submit_window_update)(void* session, uint8_t flags, int32_t stream_id, int32_t nbytes) noexcept
    int (*session_terminate_session)(void* session, uint32_t error_code) noexcept
    int32_t (*session_get_last_proc_stream_id)(void* session) noexcept
    int (*session_get_stream_remote_close)(void* session, int32_t stream_id) noexcept
    int (*submit_rst_stream)(void* session, uint8_t flags, int32_t stream_id, uint32_t error_code) noexcept
    int (*submit_shutdown_notice)(void* session) noexcept
    int (*submit_settings)(void* session, uint8_t flags, const Setting* settings, size_t count) noexcept
    int (*submit_response)(
        void* session, int32_t stream_id, const Header* headers, size_t count, const DataProvider* data) noexcept
    int (*submit_trailer)(void* session, int32_t stream_id, const Header* headers, size_t count) noexcept
    int (*submit_goaway)(
        void* session, uint8_t flags, int32_t last_stream_id, uint32_t error_code, const uint8_t* data, size_t nbytes,
    ) noexcept
    const char* (*strerror)(int error) noexcept


# Load the library unless it is loaded. Raises OSError if it is not installed.
cdef const Library* library() except NULL
