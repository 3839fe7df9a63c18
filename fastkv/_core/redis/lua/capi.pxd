# The part of Lua 5.1's C API that the interpreter uses. See capi.pyx.

from libc.stddef cimport ptrdiff_t


cdef enum:
    REGISTRY = -10000
    GLOBALS = -10002
    UPVALUE = -10003                # the first; the second is UPVALUE - 1
    ALL_RESULTS = -1
    RUNTIME_ERROR = 2
    NONE = -1
    NIL = 0
    BOOLEAN = 1
    LIGHT_USERDATA = 2
    NUMBER = 3
    STRING = 4
    TABLE = 5
    FUNCTION = 6
    GC_STOP = 0
    GC_RESTART = 1
    MASK_CALL = 1
    MASK_COUNT = 8
    EVENT_COUNT = 3


cdef struct Debug:
    int event
    const char* name
    const char* namewhat
    const char* what
    const char* source
    int currentline
    int nups
    int linedefined
    int lastlinedefined
    char[60] short_src
    int i_ci


ctypedef void* State
ctypedef int (*Function)(State L) noexcept nogil
ctypedef void (*Hook)(State L, Debug* debug) noexcept nogil
ctypedef void* (*Allocator)(void* user, void* block, size_t old_bytes, size_t new_bytes) noexcept nogil
ctypedef const char* (*Reader)(State L, void* user, size_t* nbytes) noexcept nogil


# The members have the order of `SYMBOLS` in capi.pyx.
cdef struct Api:
    State (*newstate)(Allocator allocator, void* user) noexcept nogil
    void (*close)(State L) noexcept nogil
    Allocator (*getallocf)(State L, void** user) noexcept nogil
    int (*gc)(State L, int action, int data) noexcept nogil
    int (*sethook)(State L, Hook hook, int mask, int count) noexcept nogil
    int (*getstack)(State L, int level, Debug* debug) noexcept nogil
    int (*getinfo)(State L, const char* what, Debug* debug) noexcept nogil
    int (*load)(State L, Reader reader, void* user, const char* name) noexcept nogil
    void (*call)(State L, int arguments, int results) noexcept nogil
    int (*pcall)(State L, int arguments, int results, int handler) noexcept nogil
    int (*cpcall)(State L, Function function, void* user) noexcept nogil
    int (*error)(State L) noexcept nogil

    int (*gettop)(State L) noexcept nogil
    void (*settop)(State L, int index) noexcept nogil
    int (*checkstack)(State L, int slots) noexcept nogil
    void (*insert)(State L, int index) noexcept nogil
    void (*replace)(State L, int index) noexcept nogil
    void (*concat)(State L, int count) noexcept nogil
    int (*lessthan)(State L, int left, int right) noexcept nogil

    int (*type)(State L, int index) noexcept nogil
    const char* (*type_name)(State L, int kind) noexcept nogil
    bint (*isnumber)(State L, int index) noexcept nogil
    bint (*isstring)(State L, int index) noexcept nogil
    bint (*toboolean)(State L, int index) noexcept nogil
    double (*tonumber)(State L, int index) noexcept nogil
    const char* (*tolstring)(State L, int index, size_t* nbytes) noexcept nogil
    Function (*tocfunction)(State L, int index) noexcept nogil
    void* (*touserdata)(State L, int index) noexcept nogil
    size_t (*objlen)(State L, int index) noexcept nogil

    void (*pushnil)(State L) noexcept nogil
    void (*pushboolean)(State L, bint value) noexcept nogil
    void (*pushnumber)(State L, double value) noexcept nogil
    void (*pushstring)(State L, const char* text) noexcept nogil
    void (*pushlstring)(State L, const char* text, size_t nbytes) noexcept nogil
    const char* (*pushfstring)(State L, const char* template, ...) noexcept nogil
    void (*pushcclosure)(State L, Function function, int upvalues) noexcept nogil
    void (*pushlightuserdata)(State L, void* address) noexcept nogil
    void (*pushvalue)(State L, int index) noexcept nogil

    void* (*newuserdata)(State L, size_t nbytes) noexcept nogil
    void (*createtable)(State L, int elements, int fields) noexcept nogil
    void (*gettable)(State L, int index) noexcept nogil
    void (*getfield)(State L, int index, const char* name) noexcept nogil
    void (*setfield)(State L, int index, const char* name) noexcept nogil
    void (*rawget)(State L, int index) noexcept nogil
    void (*rawset)(State L, int index) noexcept nogil
    void (*rawgeti)(State L, int index, int position) noexcept nogil
    void (*rawseti)(State L, int index, int position) noexcept nogil
    bint (*next)(State L, int index) noexcept nogil
    bint (*getmetatable)(State L, int index) noexcept nogil
    int (*setmetatable)(State L, int index) noexcept nogil

    int (*fail)(State L, const char* template, ...) noexcept nogil       # luaL_error
    int (*argerror)(State L, int argument, const char* message) noexcept nogil
    void (*checkany)(State L, int argument) noexcept nogil
    void (*checktype)(State L, int argument, int kind) noexcept nogil
    double (*checknumber)(State L, int argument) noexcept nogil
    ptrdiff_t (*checkinteger)(State L, int argument) noexcept nogil
    ptrdiff_t (*optinteger)(State L, int argument, ptrdiff_t fallback) noexcept nogil
    const char* (*checklstring)(State L, int argument, size_t* nbytes) noexcept nogil
    const char* (*optlstring)(State L, int argument, const char* fallback, size_t* nbytes) noexcept nogil
    int (*checkoption)(State L, int argument, const char* fallback, const char** options) noexcept nogil
    void (*needstack)(State L, int slots, const char* message) noexcept nogil        # luaL_checkstack
    int (*ref)(State L, int index) noexcept nogil

    Function open_base
    Function open_table
    Function open_string
    Function open_math
    Function open_os


cdef Api lua

# Fill `lua` unless that has been done. Raises OSError if the library is missing or does not export the API.
cdef int load_api() except -1
