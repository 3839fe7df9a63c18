-- The sandbox for scripts. This chunk is loaded once into each new interpreter, receives the host functions from
-- Python, and returns the function that runs a script. Scripts cannot reach anything that could escape the sandbox:
-- files, the debug library, bytecode, or other scripts' variables.
local python = ...
local getinfo, sethook, setfenv, gc = debug.getinfo, debug.sethook, setfenv, collectgarbage
local real_pcall, xpcall, format = pcall, xpcall, string.format

local TIMEOUT_CHECK_INSTRUCTIONS = 10000
local GC_THRESHOLD_KIB = 4096   -- above this, garbage is collected right after a script
local MAX_REPLY_DEPTH = 100

local function restore_memory_limit(...)
    python.restore_memory_limit()
    return ...
end

-- Host functions that create Lua values run without the memory limit, which is checked afterwards. A failed allocation
-- would jump out of the Python frames and hang the process.
for _, name in ipairs({"call", "sha1hex", "encode_json", "decode_json"}) do
    local host_function = python[name]
    python[name] = function(...)
        python.lift_memory_limit()
        return restore_memory_limit(host_function(...))
    end
end

local function refuse_write()
    error("Attempt to modify a readonly table", 2)
end

local function readonly(fields)
    return setmetatable({}, {__index = fields, __newindex = refuse_write, __metatable = false})
end

-- A command error is a table with an `err` field. pcall returns its text.
local function caught(ok, problem, ...)
    python.restore_memory_limit()       -- a host function may have failed with the limit lifted
    if not ok and problem == "not enough memory" then
        python.out_of_memory()
    elseif not ok and type(problem) == "table" and type(rawget(problem, "err")) == "string" then
        return false, rawget(problem, "err")
    end
    return ok, problem, ...
end

local function command(...)
    local count, arguments = select("#", ...), {...}
    if count == 0 then
        return {err = "ERR Please specify at least one argument for this redis lib call"}
    end
    local bytes = 0
    for i = 1, count do
        if type(arguments[i]) == "number" then
            arguments[i] = format("%.17g", arguments[i])
        elseif type(arguments[i]) ~= "string" then
            return {err = "ERR Lua redis lib command arguments must be strings or integers"}
        end
        bytes = bytes + #arguments[i]
    end
    if bytes > python.max_arguments_bytes then      -- Python copies a string each time that it is passed
        python.over_limit(format("ERR the arguments of a command exceed %d bytes", python.max_arguments_bytes))
        return {err = python.aborted}
    end
    local kind, result = python.call(unpack(arguments, 1, count))
    return kind and {[kind] = result} or result
end

local function call(...)
    local result = command(...)
    if type(result) == "table" and result.err then
        error(result, 2)
    end
    return result
end

local function sha1hex(...)
    if select("#", ...) ~= 1 then
        error({err = "ERR wrong number of arguments"}, 2)
    end
    return python.sha1hex(tostring((...)))
end

local function log(...)
    if select("#", ...) < 2 then
        error({err = "ERR redis.log() requires two arguments or more."}, 2)
    end
    local words = {select(2, ...)}
    for i = 1, #words do
        words[i] = tostring(words[i])
    end
    if not python.log(tonumber((...)) or 0, table.concat(words, " ")) then
        error({err = "ERR Invalid debug level."}, 2)
    end
end

-- Build redis.error_reply or redis.status_reply. An error without a prefix gets ERR.
local function reply(field)
    return function(text, ...)
        if type(text) ~= "string" or select("#", ...) > 0 then
            return {err = "ERR wrong number or type of arguments"}
        elseif field == "err" then
            text = text:gsub("^%-", "")
            text = text:find(" ", 1, true) and text or "ERR " .. text
        end
        return {[field] = text}
    end
end

local function encode_json(value)
    local ok, text = python.encode_json(value)
    return ok and text or error(text, 2)
end

local function decode_json(text)
    local ok, value = python.decode_json(text)
    if not ok then
        error(value, 2)
    end
    return value
end

local function without(library, ...)
    local fields = {}
    for name, value in pairs(library) do
        fields[name] = value
    end
    for _, name in ipairs({...}) do
        fields[name] = nil
    end
    return readonly(fields)
end

local globals = {
    assert = assert, error = error, getmetatable = getmetatable, ipairs = ipairs, next = next, pairs = pairs,
    rawequal = rawequal, rawget = rawget, select = select, setmetatable = setmetatable, tonumber = tonumber,
    tostring = tostring, type = type, unpack = unpack,
    pcall = function(...) return caught(real_pcall(...)) end,
    string = without(string, "dump"),
    table = without(table),
    math = without(math),
    os = readonly({clock = os.clock}),
    cjson = readonly({encode = encode_json, decode = decode_json, null = python.null}),
    redis = readonly({
        call = call, pcall = command, sha1hex = sha1hex, log = log, error_reply = reply("err"), status_reply = reply("ok"),
        setresp = function() end, replicate_commands = function() return true end,
        LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3, REDIS_VERSION = python.redis_version,
    }),
}
getmetatable("").__metatable = false

local environment = {
    __index = function(_, name)
        local value = globals[name]
        if value == nil then
            error(format("Script attempted to access nonexistent global variable '%s'", tostring(name)), 2)
        end
        return value
    end,
    __newindex = refuse_write,
    __metatable = false,
}

-- Copy a script's result into fresh tables, without metatables, for Python to read. false stands for nil.
local function normalize(value, depth)
    if type(value) == "boolean" then
        return value and 1
    elseif type(value) ~= "table" then
        return (type(value) == "number" or type(value) == "string") and value
    elseif depth == MAX_REPLY_DEPTH then
        error({err = "ERR reached lua stack limit"})
    end
    for _, name in ipairs({"err", "ok"}) do
        if type(rawget(value, name)) == "string" then
            return {[name] = rawget(value, name)}
        end
    end
    local items = {}
    while rawget(value, #items + 1) ~= nil do
        items[#items + 1] = normalize(rawget(value, #items + 1), depth + 1)
    end
    return items
end

local running       -- the script that is running, or nil

-- The debug hook that enforces the time limit. After a timeout it fails on every instruction, so that the script
-- cannot continue by catching the error.
local function check_timeout()
    if running and python.timed_out() then
        sethook(check_timeout, "", 1)
        error({err = python.aborted})
    end
end

local function explain(problem)
    local text = type(problem) == "table" and rawget(problem, "err")
    text = text or "ERR " .. tostring(problem):gsub("^sandbox%.lua:%d+: ", "")
    local script, level, info = running, 2, getinfo(2, "Sl")
    running = nil
    while info do
        if info.source == "@user_script" then
            return {text = text, line = info.currentline}
        end
        level = level + 1
        info = getinfo(level, "Sl")
    end
    local line = 0      -- a tail call leaves no stack frame, so report the last line, where it usually is
    for active in pairs(getinfo(script, "L").activelines) do
        line = math.max(line, active)
    end
    return {text = text, line = line}
end

-- Run a compiled script. Return true and its result, or false and the error with its line number.
return function(script, keys, arguments)
    setfenv(script, setmetatable({KEYS = keys, ARGV = arguments}, environment))
    math.randomseed(0)      -- a retried script must behave the same
    running = script
    sethook(check_timeout, "", TIMEOUT_CHECK_INSTRUCTIONS)
    local ok, result = xpcall(function()
        restore_memory_limit()
        return normalize(script(), 0)
    end, explain)
    running = nil
    sethook()
    if gc("count") > GC_THRESHOLD_KIB then
        gc()
    end
    return ok, result
end
