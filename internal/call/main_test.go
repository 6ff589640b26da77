package call_test

import (
	"testing"

	"github.com/lock/lock/internal/virtual"
)

func TestMain(m *testing.M) { virtual.Main(m) }
