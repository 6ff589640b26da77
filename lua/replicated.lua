-- Runs before an acquire or renewal that is followed by WAIT, and makes it write
-- whenever it succeeds. WAIT covers only the writes of its own connection, and
-- the key may come from an earlier attempt or from another client's release.
--
-- Keys:
--   those of the script
-- Arguments:
--   those of the script
-- Replies:
--   those of the script
-- Retry:
--   As safe as the script.

ARGV.must_write = true -- luacheck: ignore 122
