-- Fairness windows. A lock that always went straight to the next queued waiter
-- would starve queue-unaware clients. So at the end of each period, by the
-- server's clock, a released lock is left free although waiters are queued.

-- Returns the ms that remain of the current window, or 0 outside a window.
-- Without TIME there are no windows.
--
-- unaware is what the caller knows of queue-unaware clients:
--
--   ""        It has seen none. The window is 40 ms in every 2 s.
--   "poll"    They poll: WithPollers is set, or the key had another library's value
--             within the last minute. The window is 300 ms in every 5 s.
--   "listen"  They subscribe to releases: the key had a version 4 token within the
--             last minute. The windows are that of "poll", and 3 ms in every 50 ms.
local function fairness_window_ms(unaware)
  local DEFAULT_PERIOD_US, DEFAULT_WINDOW_US = 2000000, 40000
  local POLL_PERIOD_US, POLL_WINDOW_US = 5000000, 300000
  local LISTEN_PERIOD_US, LISTEN_WINDOW_US = 50000, 3000

  local time = redis.pcall('TIME')
  if time.err then
    return 0
  end
  local now_us = time[1] * 1000000 + time[2]

  local function remaining_ms(period_us, window_us)
    local left_us = period_us - now_us % period_us
    return left_us < window_us and math.ceil(left_us / 1000) or 0
  end

  if unaware == '' then
    return remaining_ms(DEFAULT_PERIOD_US, DEFAULT_WINDOW_US)
  end
  local poll_ms = remaining_ms(POLL_PERIOD_US, POLL_WINDOW_US)
  if unaware == 'listen' and poll_ms == 0 then
    return remaining_ms(LISTEN_PERIOD_US, LISTEN_WINDOW_US)
  end
  return poll_ms
end
