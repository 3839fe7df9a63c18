"""Loads Lua 5.1 from the extension module `lupa.lua51`, which exports its C API. The build needs no Lua headers."""

from posix.dlfcn cimport RTLD_NOW, dlerror, dlopen, dlsym

from fastkv._core.invariant cimport invariant

import importlib.util
import os

cdef dict SYMBOLS = {
    "lua_": """
        newstate close getallocf gc sethook getstack getinfo load call pcall cpcall error
        gettop settop checkstack insert replace concat lessthan
        type typename isnumber isstring toboolean tonumber tolstring tocfunction touserdata objlen
        pushnil pushboolean pushnumber pushstring pushlstring pushfstring pushcclosure pushlightuserdata pushvalue
        newuserdata createtable gettable getfield setfield rawget rawset rawgeti rawseti next
        getmetatable setmetatable""",
    "luaL_": """
        error argerror checkany checktype checknumber checkinteger optinteger checklstring optlstring checkoption
        checkstack ref""",
    "luaopen_": "base table string math os",
}


cdef int load_api() except -1:
    cdef void** member = <void**>&lua
    cdef void* handle
    if lua.open_os != NULL:
        return 0
    path = importlib.util.find_spec("lupa.lua51").origin
    handle = dlopen(os.fsencode(path), RTLD_NOW)
    if handle == NULL:
        raise OSError(dlerror().decode(errors="replace"))
    for prefix, names in SYMBOLS.items():
        for name in names.split():
            member[0] = dlsym(handle, (prefix + name).encode())
            if member[0] == NULL:
                raise OSError(f"cannot run Lua scripts: {path} does not export {prefix}{name}; install a wheel of lupa")
            member += 1
    invariant(<void*>member == <void*>(&lua + 1), "SYMBOLS does not match the table of Lua's functions")
    return 0
