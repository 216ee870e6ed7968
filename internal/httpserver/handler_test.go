package httpserver

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHealthEndpoints(t *testing.T) {
	ready := false
	h := Handler(func() error {
		if !ready {
			return errors.New("starting")
		}
		return nil
	}, NewMetrics("1.2.3", "abc"), false)
	status := func(method, path string) int {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(method, path, nil))
		return w.Code
	}
	for _, step := range []struct {
		ready        bool
		method, path string
		want         int
	}{
		{false, "GET", "/livez", http.StatusOK},
		{false, "GET", "/readyz", http.StatusServiceUnavailable},
		{true, "GET", "/readyz", http.StatusOK},
		{true, "HEAD", "/readyz", http.StatusOK},
		{true, "POST", "/readyz", http.StatusMethodNotAllowed},
		{true, "GET", "/else", http.StatusNotFound},
	} {
		ready = step.ready
		if got := status(step.method, step.path); got != step.want {
			t.Errorf("%s %s with ready=%v: status = %d, want %d", step.method, step.path, step.ready, got, step.want)
		}
	}
}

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
