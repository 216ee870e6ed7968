package httplimit

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"
)

// A profile, for example, lasts as long as its client has asked for.
func TestShutdownDoesNotWaitForRequestsOutsideTheAPI(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	running := make(chan struct{})
	web := Serve(l, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(running)
		<-r.Context().Done()
	}), Options{Log: slog.New(slog.DiscardHandler), Now: time.Now})
	defer web.Close()

	client, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	fmt.Fprint(client, "GET /debug/pprof/profile HTTP/1.1\r\nHost: localhost\r\n\r\n")
	<-running

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // only ends a hang
	defer cancel()
	if err := web.Shutdown(ctx); err != nil {
		t.Errorf("Shutdown() = %v", err)
	}
}
