package httpserver

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestReadinessWaitsForCatchUpOnlyOnceAndOnRequest(t *testing.T) {
	var notReady error
	var behind string
	ready := func() error { return notReady }
	h := WithCaughtUp(Handler(ready, NewMetrics("1.2.3", "abc"), false), ready, func() string { return behind })
	for i, step := range []struct {
		notReady           error
		behind, path, want string
	}{
		{errors.New("starting"), "", "/readyz?caught-up", "not ready\nstarting\n"},
		{nil, "behind", "/readyz", "ok\n"},
		{nil, "behind", "/readyz?caught-up", "not ready\nbehind\n"},
		{nil, "", "/readyz?caught-up", "ok\n"},
		{nil, "behind", "/readyz?caught-up", "ok\n"},
		{errors.New("no lease"), "", "/readyz?caught-up", "not ready\nno lease\n"},
	} {
		notReady, behind = step.notReady, step.behind
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, step.path, nil))
		if got := w.Body.String(); got != step.want || (w.Code == http.StatusOK) != (got == "ok\n") {
			t.Errorf("step %d: GET %s = %d %q, want %q", i, step.path, w.Code, got, step.want)
		}
	}
}
