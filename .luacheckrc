-- The rules for single files. "bash .ci/lint lua" also checks the expanded scripts.

std = 'lua51'
read_globals = {redis = {fields = {'call', 'pcall', 'replicate_commands', 'sha1hex'}}}
not_globals = {'dofile', 'io', 'loadfile', 'os', 'package', 'print', 'require'}
max_line_length = 100

-- Returns the names that a library file declares at its top level.
local function declarations(path)
  local names = {}
  for line in io.lines(path) do
    names[#names + 1] = line:match('^local function ([%w_]+)') or line:match('^local ([%w_]+)')
  end
  return names
end

-- Returns the file that script.Load reads for path: a package's own, or else the
-- one in the top-level lua directory.
local function resolve(path)
  path = path:gsub('%w+/%.%./', '')
  return io.open(path) and path or path:match('lua/.*')
end

-- A file may use only the declarations of the files that it includes directly.
-- Included files may not use KEYS or ARGV.
for path in io.popen('find lua semaphore/lua rwlock/lua -name "*.lua"'):lines() do
  local visible, ignored = {}, {}
  if path:find('/lib/') or path:find('/storage/') then
    for _, name in ipairs(declarations(path)) do
      table.insert(ignored, '211/' .. name) -- unused in its own file
    end
  else
    visible = {'KEYS', 'ARGV'}
  end
  for line in io.lines(path) do
    local included = line:match('^%-%-@include (.+)')
    if included then
      for _, name in ipairs(declarations(resolve(path:match('.*/') .. included))) do
        table.insert(visible, name)
      end
    end
  end
  files[path] = {read_globals = visible, ignore = ignored}
end
