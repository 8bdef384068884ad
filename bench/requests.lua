-- wrk script: repeats one kind of request on existing keys, each with a deadline of 5 s.
--   wrk ... -s requests.lua URL -- KIND VALUE_BYTES KEYS SEED [TOKEN]
-- KIND: put, range, serializable, range100, serializable100, txn
-- (compare-and-swap of the value, which holds), mixed (a put in ten requests, the others linearizable ranges),
-- keepalive (of lease 7777). Prints one line of JSON at the end; times are in microseconds.

local function key_of(number)
   -- Sixteen hexadecimal digits are base64 too: of a key of 12 bytes.
   return string.format("%016x", number)
end

local function value_of(bytes)
   -- Three bytes are four characters.
   local text = string.rep("QUJD", math.floor(bytes / 3))
   return text .. ({[0] = "", "QQ==", "QUI="})[bytes % 3]
end

local function put(key)
   return '{"key":"' .. key .. '","value":"' .. value .. '"}'
end

local bodies = {
   put = put,
   range = function(key) return '{"key":"' .. key .. '"}' end,
   serializable = function(key) return '{"key":"' .. key .. '","serializable":true}' end,
   range100 = function(key) return '{"key":"' .. key .. '","range_end":"AA==","limit":"100"}' end,
   serializable100 = function(key)
      return '{"key":"' .. key .. '","range_end":"AA==","limit":"100","serializable":true}'
   end,
   txn = function(key)
      return '{"compare":[{"key":"' .. key .. '","target":"VALUE","result":"EQUAL","value":"' .. value .. '"}],' ..
         '"success":[{"request_put":' .. put(key) .. '}],"failure":[{"request_range":{"key":"' .. key .. '"}}]}'
   end,
}
bodies.keepalive = function() return '{"ID":"7777"}' end
local paths = {put = "/v3/kv/put", txn = "/v3/kv/txn", keepalive = "/v3/lease/keepalive"}

function init(args)
   kind, keys = args[1], tonumber(args[3])
   value = value_of(tonumber(args[2]))
   math.randomseed(tonumber(args[4]))
   wrk.method = "POST"
   wrk.headers["Content-Type"] = "application/json"
   wrk.headers["Grpc-Timeout"] = "5S"
   if args[5] and args[5] ~= "" then wrk.headers["Authorization"] = args[5] end
end

function request()
   local now = kind
   if kind == "mixed" then now = math.random(10) == 1 and "put" or "range" end
   -- The product is below 2^53, so it is exact.
   local key = key_of((math.random(0, keys - 1) * 48271) % 2147483647)
   return wrk.format(nil, paths[now] or "/v3/kv/range", nil, bodies[now](key))
end

function done(summary, latency, requests)
   local errors = summary.errors
   io.write(string.format(
      '\n{"requests":%d,"microseconds":%d,"refused":%d,"failed":%d,"p50":%d,"p99":%d,"max":%d}\n',
      summary.requests, summary.duration, errors.status,
      errors.connect + errors.read + errors.write + errors.timeout,
      latency:percentile(50), latency:percentile(99), latency.max))
end
