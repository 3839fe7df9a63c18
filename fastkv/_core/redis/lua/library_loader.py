"""The Lua side of FUNCTION LOAD: the few globals that a library may use while it registers its functions."""

FLAGS = (b"no-writes", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")
INVALID_NAME = (
    b"Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
)

LOADER = b"""
local error, ipairs, pairs, select, setmetatable, tostring = error, ipairs, pairs, select, setmetatable, tostring
local type, encode, callbacks, described, is_loaded = type, cjson.encode, {}, {}, false
local known_flags = {}
for flag in ('%b'):gmatch('[^ ]+') do known_flags[flag] = true end

local function check(condition, message)
    if not condition then error(message:gsub('@', 'redis.register_function'), 0) end
end

local function to_text(value, message)
    check(type(value) == 'string' or type(value) == 'number', message)
    return tostring(value)
end

local function read_named(named)
    check(type(named) == 'table',
        'calling @ with a single argument is only applicable to Lua table (representing named arguments).')
    local found = {flags = {}}
    for key, value in pairs(named) do
        key = to_text(key, 'named argument key given to @ is not a string'):lower()
        if key == 'callback' then
            check(type(value) == 'function', 'callback argument given to @ must be a function')
            found.callback = value
        elseif key == 'flags' then
            check(type(value) == 'table', 'flags argument to @ must be a table representing function flags')
            for _, flag in ipairs(value) do
                check(known_flags[tostring(flag):lower()], 'unknown flag given')
                found.flags[flag:lower()] = true
            end
        else
            check(key == 'function_name' or key == 'description', 'unknown argument given to @')
            found[key] = to_text(value, key .. ' argument given to @ must be a string')
        end
    end
    check(found.function_name, '@ must get a function name argument')
    check(found.callback, '@ must get a callback argument')
    return found.function_name, found.callback, found.flags, found.description
end

local function register_function(...)
    local count, name, callback, flags, description = select('#', ...), ...
    check(not is_loaded, '@ can only be called on FUNCTION LOAD command')
    check(count == 1 or count == 2, 'wrong number of arguments to @')
    if count == 1 then
        name, callback, flags, description = read_named(name)
    else
        name, flags = to_text(name, 'first argument to @ must be a string'), {}
        check(type(callback) == 'function', 'second argument to @ must be a function')
    end
    check(name:find('^[A-Za-z0-9_]+$'), '%b')
    check(not callbacks[name], 'Function already exists in the library')
    callbacks[name], described[name] = callback, {flags = flags, description = description}
end

local function read_only(values)
    return setmetatable({}, {
        __index = function(_, name)
            if values[name] ~= nil then return values[name] end
            error("Script attempted to access nonexistent global variable '" .. tostring(name) .. "'", 2)
        end,
        __newindex = function() error('Attempt to modify a readonly table', 2) end,
    })
end

local api = {register_function = register_function}
for name in ('log LOG_DEBUG LOG_VERBOSE LOG_NOTICE LOG_WARNING REDIS_VERSION REDIS_VERSION_NUM'):gmatch('[^ ]+') do
    api[name] = redis[name]
end

return read_only({redis = read_only(api), server = read_only(api)}), function(library)
    library()
    is_loaded = true
    return encode(described), callbacks
end
""" % (b" ".join(FLAGS), INVALID_NAME)
"""Returns the globals, and a function that runs a library. That returns the functions by name: in JSON, and in Lua."""
