package transport

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
)

// reviewedOptions sorts the fields of go-redis's options by what they mean for a
// lock. A name means the same in each struct that has it.
var reviewedOptions = map[string]string{
	"name the servers, and are the application's to get right": `
		Network Addr Addrs SentinelAddrs MasterName DB Dialer OnConnect ClusterSlots`,

	"choose a node or a cache: see routing_test.go in package clienttest": `
		ReadOnly ReplicaOnly RouteByLatency RouteByLatencyTolerance RouteRandomly IsClusterMode
		DisableRoutingPolicies MaxRedirects ClusterStateReloadInterval NewClient
		ClientSideCache ClientSideCacheConfig`,

	"affect only reads, keyless commands or a refused client, none of which the library relies on": `
		UseDisconnectedReplicas FailingTimeoutSeconds ShardPicker CommandMetadata AutoPipelineOptions
		ClientSideCacheTrackingMode ClientSideCacheable ClientSideCacheStrategy ClientSideCacheCoalesceMisses
		ClientSideCacheRefreshOnInvalidate ClientSideCacheInvalidationBatchWindow`,

	"move connections to another address of the same database, at the server's request": `
		MaintNotificationsConfig NodeAddress PushNotificationProcessor`,

	"choose a connection": `
		PoolFIFO PoolSize PoolTimeout MinIdleConns MaxIdleConns MaxActiveConns MaxConcurrentDials
		PipelinePoolSize PipelineMinIdleConns ConnMaxIdleTime ConnMaxLifetime ConnMaxLifetimeJitter
		ConnMaxLifetimeReapInterval Limiter`,

	"set timeouts and retries: see Message.NoRetry": `
		MaxRetries MinRetryBackoff MaxRetryBackoff DialTimeout DialerRetries DialerRetryTimeout
		DialerRetryBackoff ReadTimeout WriteTimeout ContextTimeoutEnabled`,

	"set up a connection": `
		Protocol UnstableResp3 TLSConfig Username Password AuthEmptyPassword SentinelUsername
		SentinelPassword SentinelAuthEmptyPassword CredentialsProvider CredentialsProviderContext
		StreamingCredentialsProvider ClientName DisableIdentity DisableIndentity IdentitySuffix OTelRecorder
		ReadBufferSize WriteBufferSize PipelineReadBufferSize PipelineWriteBufferSize`,
}

// An upgrade of go-redis may add an option that sends commands somewhere else.
func TestEveryClientOptionIsReviewed(t *testing.T) {
	var reviewed []string
	for _, names := range reviewedOptions {
		reviewed = append(reviewed, strings.Fields(names)...)
	}
	for _, options := range []reflect.Type{
		reflect.TypeFor[redis.Options](), reflect.TypeFor[redis.ClusterOptions](),
		reflect.TypeFor[redis.FailoverOptions](), reflect.TypeFor[redis.UniversalOptions](),
	} {
		for _, field := range reflect.VisibleFields(options) {
			assert.True(t, !field.IsExported() || slices.Contains(reviewed, field.Name),
				"find out whether %v.%s changes where a command goes, and add it to reviewedOptions",
				options, field.Name)
		}
	}
}
