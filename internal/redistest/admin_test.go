package redistest

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdminCommandIsSentOnce(t *testing.T) {
	proxy := ProxyMini(t, Mini(t))
	proxy.On(Cmd("INCR"), DropReply()).Times(1)
	s := &Server{addr: proxy.Listen(t)}
	require.Error(t, s.do(t.Context(), "INCR", "n"))
	require.Equal(t, 1, proxy.Count(Cmd("INCR")))
}
