module github.com/lock/lock

go 1.27.0

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/google/uuid v1.6.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/stretchr/testify v1.12.1
	github.com/yuin/gopher-lua v1.1.2
	go.uber.org/goleak v1.3.0
	golang.org/x/sync v0.25.0
	golang.org/x/sys v0.51.0
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
)

retract (
	// A cancelled ReleaseClaim can end a newer claim with the same token, and so admit two holders.
	[v0.0.0-20270103171516-914eee47a3ca, v0.0.0-20270104031110-87a722188cc8]
	// Can give a lock to two holders after a switchover, slot migration or repeated command.
	v0.0.0-20261220205427-aeeb604ee004
	// Can give a lock to two holders: these commits have the faults of release aeeb604.
	[v0.0.0-20261217162347-c217e08a344e, v0.0.0-20261225011713-793488af3159]
	// Can lose locks, admit two holders, lose updates or repeat a job.
	[v0.0.0-20261201074601-58cae9bacba6, v0.0.0-20270102225807-d27f4283f465]
)
