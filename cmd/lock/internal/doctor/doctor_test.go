package doctor

import (
	"os"
	"testing"

	"github.com/lock/lock/internal/redistest"
)

func TestMain(m *testing.M) { os.Exit(redistest.Main(m)) }
