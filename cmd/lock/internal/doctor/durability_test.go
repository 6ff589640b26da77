package doctor

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/cmd/lock/internal/connect"
	"github.com/lock/lock/internal/redistest"
)

func TestDoctorWarnsOfNewPrefix(t *testing.T) {
	d := &doctor{conn: &connect.Config{Prefix: "app:"}}
	f := d.checkGracePeriod(t.Context(), redistest.Shared(t, redistest.Redis7).Client(t), true)
	require.Contains(t, f.Do, "do not exclude each other")
}
