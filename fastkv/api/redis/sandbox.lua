-- What scripts see, and how one is run. This is loaded once into a new interpreter, with the functions that Python
-- gives it, and answers `run`. Everything that could leave the sandbox stays in the local variables here: files, the
-- debug library, compiled code, and other scripts' variables.
local python = ...
local getinfo, sethook, setfenv, gc = debug.getinfo, debug.sethook, setfenv, collectgarbage
local real_pcall, xpcall, format = pcall, xpcall, string.format

local INSTRUCTIONS_BETWEEN_LOOKS = 10000
local KEPT_KIB = 4096       -- garbage beyond this is collected at once
local DEEPEST = 100         -- tables within tables in an answer

local function refuse_write()
    error("Attempt to modify a readonly table", 2)
end

local function readonly(fields)
    return setmetatable({}, {__index = fields, __newindex = refuse_write, __metatable = false})
end

-- Errors of commands are tables with a field `err`. Whoever catches one gets its text.
local function caught(fine, problem, ...)
    if not fine and type(problem) == "table" and type(rawget(problem, "err")) == "string" then
        return false, rawget(problem, "err")
    end
    return fine, problem, ...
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
        return {err = format("ERR the arguments of a command exceed %d bytes", python.max_arguments_bytes)}
    end
    local kind, answer = python.call(unpack(arguments, 1, count))
    return kind and {[kind] = answer} or answer
end

local function call(...)
    local answer = command(...)
    if type(answer) == "table" and answer.err then
        error(answer, 2)
    end
    return answer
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

-- An answer of one field; an error without a code of its own gets ERR.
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
    local fine, text = python.encode_json(value)
    return fine and text or error(text, 2)
end

local function decode_json(text)
    local fine, value = python.decode_json(text)
    if not fine then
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

-- An answer as Python reads it, in tables without anything of the script's own: false is nil.
local function plain(value, depth)
    if type(value) == "boolean" then
        return value and 1
    elseif type(value) ~= "table" then
        return (type(value) == "number" or type(value) == "string") and value
    elseif depth == DEEPEST then
        error({err = "ERR reached lua stack limit"})
    end
    for _, name in ipairs({"err", "ok"}) do
        if type(rawget(value, name)) == "string" then
            return {[name] = rawget(value, name)}
        end
    end
    local items = {}
    while rawget(value, #items + 1) ~= nil do
        items[#items + 1] = plain(rawget(value, #items + 1), depth + 1)
    end
    return items
end

local running       -- the script, while there is one

-- Called again and again while a script runs. Once its time is over it fails at each instruction, so that it cannot go
-- on by catching the error.
local function look()
    if running and python.is_late() then
        sethook(look, "", 1)
        error({err = python.too_long})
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
    local line = 0      -- `return f()` leaves no trace of where it stands, mostly at the end
    for active in pairs(getinfo(script, "L").activelines) do
        line = math.max(line, active)
    end
    return {text = text, line = line}
end

-- Run a compiled script: true and its answer, or false and the error with the line where it was.
return function(script, keys, arguments)
    setfenv(script, setmetatable({KEYS = keys, ARGV = arguments}, environment))
    math.randomseed(0)      -- it may have to run again, and has to do the same
    running = script
    sethook(look, "", INSTRUCTIONS_BETWEEN_LOOKS)
    local fine, answer = xpcall(function() return plain(script(), 0) end, explain)
    running = nil
    sethook()
    if gc("count") > KEPT_KIB then
        gc()
    end
    return fine, answer
end
