module github.com/lock/lock/lockcron

go 1.27.0

require (
	github.com/alicebob/miniredis/v2 v2.41.0
	github.com/go-co-op/gocron/v2 v2.23.2
	github.com/google/uuid v1.6.0
	github.com/jonboulle/clockwork v0.5.0
	github.com/redis/go-redis/v9 v9.24.1
	github.com/lock/lock v0.0.0-20270110091505-3d993a11a5e9
	github.com/stretchr/testify v1.12.1
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/robfig/cron/v3 v3.0.1 // indirect
	github.com/yuin/gopher-lua v1.1.2 // indirect
	go.uber.org/atomic v1.12.0 // indirect
	go.uber.org/goleak v1.3.0 // indirect
	go.yaml.in/yaml/v3 v3.0.5 // indirect
	golang.org/x/sys v0.51.0 // indirect
)

// Applies only in this checkout. Users get the required version, so it must be
// a commit on the main branch; integration/install checks it.
replace github.com/lock/lock => ../
