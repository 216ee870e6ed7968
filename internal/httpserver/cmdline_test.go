package httpserver

import (
	"net/http/httptest"
	"os"
	"testing"
)

func TestProfileCommandLineHidesPasswords(t *testing.T) {
	defer func(arguments []string) { os.Args = arguments }(os.Args)
	os.Args = []string{"oncemq", "--schema-registry=https://u:hunter2@registry"}
	w := httptest.NewRecorder()
	Handler(nil, NewMetrics("", ""), true).ServeHTTP(w, httptest.NewRequest("GET", "/debug/pprof/cmdline", nil))
	if got, want := w.Body.String(), "oncemq\x00--schema-registry=https://[hidden]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
