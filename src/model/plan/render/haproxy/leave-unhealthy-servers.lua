-- Moves haproxy's clients off an API server that fails while another one works.
-- Usage: lua-load leave-unhealthy-servers.lua DIRECTORY-OF-THE-PROBE-SOCKETS SLOWDOWN
--
-- haproxy's own checks judge each server alone, so an etcd election or a stalled host would close every connection.
-- They also cost a TLS handshake each. This keeps one connection to each server, and compares them round by round.
-- It counts rounds instead of time, because a haproxy that stands still learns nothing.

local sockets, slowdown = ...

local ROUND_MS = 200

-- All other durations are in rounds.

-- What a server must miss before its connections are closed. A master that refuses has already waited before it did so.
local PATIENCE = { silent = 5, refused = 3 }

-- How long it must then answer to get clients again, and how long if it has failed shortly before.
local PROBATION, LONG_PROBATION, SHORTLY = 25, 100, 300

-- In an etcd election every master may refuse for this long.
local ELECTION = 25

-- An overloaded control plane would pass its clients from server to server, so only one is left for silence in this time.
local CALM = 50

-- If this machine has had no idle CPU since before a server began to lag, they may share it. While the server's kernel answers,
-- it gets more patience, and only one server is left in a longer time.
local PATIENCE_WHEN_BUSY, CALM_WHEN_BUSY = { silent = 11, refused = 3 }, 300

local REASONS = { silent = "no answer", refused = "it has stepped aside" }

-- New connections go to the servers of the highest rank.
local FAILING, INTERRUPTED, READY, TRUSTED = 0, 1, 2, 3

local servers = {}
local round, calm_until, answered_in, left_in = 0, 0, 0, -math.huge
local machine = { round = -math.huge, at = 0, idle = 0, is_busy = false }

local function read_until(socket, last)
    local text = ""
    while true do
        local line = socket:receive("*l")
        if not line then return nil end
        if line == last then return text end
        text = text .. line .. "\n"
    end
end

-- Returns the status of the response, or nil if the connection ends first.
local function ask(socket, request)
    socket:send(request .. " HTTP/1.1\r\nHost: kubernetes\r\n\r\n")
    local head = read_until(socket, "")
    if not head then return nil end
    local length = tonumber(head:match("\nContent%-Length: (%d+)")) or 0
    if length > 0 then socket:receive(length) end
    if head:find("\nTransfer%-Encoding: chunked") and read_until(socket, "0") then read_until(socket, "") end
    return tonumber(head:match("^HTTP/1%.1 (%d+)"))
end

local function connect(address, seconds)
    local socket = core.tcp()
    socket:settimeout(seconds)
    if socket:connect(address) then return socket end
    socket:close()
end

local function connections(server)
    return server.checked:get_cur_sess() + server.unchecked:get_cur_sess()
end

local function is_in_use(server)
    return server.has_worked or connections(server) > 0
end

local function accepts(server)
    local socket = connect(server.checked:get_addr(), ROUND_MS / 1000)
    if socket then socket:close() end
    return socket ~= nil
end

-- Tells why a probe has failed at once. If the server still accepts others, its master has stepped aside. If not, it is out
-- of reach, or it is shutting down and closes its connections itself. Then the end of an election will not bring it back.
local function explain_refusal(server)
    server.is_aside = accepts(server)
    server.is_gone, server.has_worked = not server.is_aside, server.has_worked and server.is_aside
end

-- The weight can change in any round. Probation lasts, so it also shows in haproxy's statistics, as DRAIN.
local function use(server, gets_clients)
    server.checked:set_weight(gets_clients and "1" or "0")
    local drains = server.probation > 0 and not gets_clients
    if drains and not server.drains then server.checked:set_drain() end
    if server.drains and not drains then server.checked:set_ready() end
    server.gets_clients, server.drains = gets_clients, drains
end

-- Sends new connections elsewhere before the round ends, unless no other server gets any.
local function divert_from(server)
    for _, other in ipairs(servers) do
        if other ~= server and other.gets_clients then return use(server, false) end
    end
end

local function was_just_ready(server)
    return round <= server.ready_in + ELECTION
end

-- A new connection may lead to a process that is starting, so it must pass /readyz first. That would hang in an election,
-- and a master that has only just stepped aside still has its old process.
local function first_request(server)
    return server.is_aside and was_just_ready(server) and "OPTIONS *" or "GET /readyz"
end

-- Asks the server once per round. Go's HTTP server answers `OPTIONS *` itself, without authentication or an audit event.
local function probe(server)
    local socket, request
    while server.turns:pop_wait() == "ask" do
        server.state = "silent"
        if not socket then socket, request = connect(server.probe, 10), first_request(server) end
        local status = socket and ask(socket, request)
        if status then
            -- A server that admits no anonymous client does not say more.
            local is_ready = status == 200 or status == 401
            server.state, server.is_aside, server.is_gone = is_ready and "ready" or "unready", false, false
            if is_ready then request = "OPTIONS *" end
        else
            if socket then socket:close() end
            server.state, socket = "refused", nil
            if server.rank >= READY then divert_from(server) end
            if not server.is_aside and is_in_use(server) then explain_refusal(server) end
        end
    end
    if socket then socket:close() end
end

-- A burst is no overload, but a moment with an idle CPU ends one.
local function measure_load()
    if round < machine.round + (machine.is_busy and 3 or 10) then return end
    local file <close> = assert(io.open("/proc/uptime"))
    local at, idle = file:read("n", "n")
    -- A slowed machine counts its idle time in ticks, which come in real time.
    idle = idle / tonumber(slowdown)
    machine = { round = round, at = at, idle = idle, is_busy = 4 * (idle - machine.idle) < at - machine.at }
end

local function may_be_overloaded(server, state)
    if state == "silent" and round < calm_until then return true end
    local is_early = server.missed < PATIENCE_WHEN_BUSY[state] or round < left_in + CALM_WHEN_BUSY
    return server.was_busy and machine.is_busy and is_early and (server.is_aside or accepts(server))
end

local function leave(server, state)
    if state == "refused" and not server.is_aside then return end
    if server.has_worked and may_be_overloaded(server, state) then return end
    if server.has_worked then
        local message = "Server control-plane/%s is DOWN, reason: %s. %d connections closed."
        core.Info(message:format(server.name, REASONS[state], connections(server)))
        server.probation = round < server.left_in + SHORTLY and LONG_PROBATION or PROBATION
        left_in, server.left_in, server.has_worked = round, round, false
        if state == "silent" then calm_until = round + CALM end
    end
    -- The server has had no new connection since it missed the first round. That matters: haproxy 3.0 never closes the
    -- client's side of a session that is shut down while it connects.
    server.checked:shut_sess()
    server.unchecked:shut_sess()
end

local function rank(server)
    if server.state == "ready" then
        server.ready_in, server.has_worked, server.probation = round, true, math.max(server.probation - 1, 0)
        return server.probation == 0 and TRUSTED or READY
    end
    return server.state ~= "silent" and not server.is_gone and was_just_ready(server) and INTERRUPTED or FAILING
end

local function judge()
    local best, trusted, interrupted = FAILING, 0, 0
    for _, server in ipairs(servers) do
        server.rank = rank(server)
        best = math.max(best, server.rank)
        if server.rank == TRUSTED then trusted = trusted + 1 end
        if server.rank == INTERRUPTED then interrupted = interrupted + 1 end
    end
    -- Probation must not pile all clients on a minority.
    local needed = math.max(2 * trusted >= #servers and best or math.min(best, READY), INTERRUPTED)
    -- If all are slow for a moment, the last choice is better than none.
    if best > FAILING then answered_in = round end
    if best > FAILING or round > answered_in + PATIENCE.silent then
        for _, server in ipairs(servers) do use(server, server.rank >= needed) end
    end
    for _, server in ipairs(servers) do
        local state = server.state
        -- Masters come back from an election one by one, and only the last may be the one that has failed.
        local is_last = best >= READY and (server.rank == FAILING or interrupted == 1)
        local lags = (state == "silent" and best >= INTERRUPTED) or (state == "refused" and is_last)
        server.missed = lags and server.missed + 1 or 0
        if server.missed == 1 then server.was_busy = machine.is_busy end
        if lags and server.missed >= PATIENCE[state] and is_in_use(server) then leave(server, state) end
    end
end

-- After a reload, the old process looks after its connections until the last one ends.
local function is_retired()
    local frontend = core.frontends["kubernetes"]
    return round % 10 == 0 and core.get_info().Stopping == 1 and frontend:get_stats().scur == 0
end

core.register_task(function()
    for name, checked in pairs(core.backends["control-plane"].servers) do
        local server = {
            name = name,
            checked = checked,
            unchecked = core.backends["unchecked"].servers[name],
            probe = "unix@" .. sockets .. "/" .. name .. ".probe",
            turns = core.queue(),
            rank = FAILING,
            missed = 0,
            probation = 0,
            ready_in = -math.huge,
            left_in = -math.huge,
        }
        -- A new haproxy would give up on a server after one slow handshake, where it later waits for three.
        checked:check_force_up()
        table.insert(servers, server)
        core.register_task(probe, server)
    end
    repeat
        for _, server in ipairs(servers) do
            -- A refusal costs a new connection, so a server that has long been away is asked once a second.
            local is_away = server.state == "refused" and not was_just_ready(server)
            if server.turns:size() == 0 and (not is_away or round % 5 == 0) then server.turns:push("ask") end
        end
        core.msleep(ROUND_MS)
        measure_load()
        round = round + 1
        judge()
    until is_retired()
    for _, server in ipairs(servers) do server.turns:push("end") end
end)
