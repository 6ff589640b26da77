package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/lock/lock/internal/testenv"
)

func TestHandlerServesPriceUntilItIsInvalidated(t *testing.T) {
	testenv.InVirtualTime(t, func(t *testing.T, w *testenv.World) {
		price, failure := "42 EUR", error(nil)
		cache := newPriceCache(w.Client, func(context.Context) (string, error) { return price, failure })
		defer testenv.Settle(t, cache.locker)
		request := func(method string) *httptest.ResponseRecorder {
			reply := httptest.NewRecorder()
			handler(cache).ServeHTTP(reply, httptest.NewRequest(method, "/price", nil))
			return reply
		}
		require.Equal(t, "42 EUR\n", request("GET").Body.String())
		price = "45 EUR"
		require.Equal(t, "42 EUR\n", request("GET").Body.String())
		require.Equal(t, http.StatusOK, request("DELETE").Code)
		require.Equal(t, "45 EUR\n", request("GET").Body.String())

		failure = errors.New("the database is down")
		require.Equal(t, http.StatusOK, request("DELETE").Code)
		require.Equal(t, http.StatusServiceUnavailable, request("GET").Code)
		w.Proxy.RefuseAll()
		require.Equal(t, http.StatusServiceUnavailable, request("DELETE").Code)
	})
}
