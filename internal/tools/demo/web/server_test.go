package web

import (
	"bufio"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"
)

func get(h http.Handler, method, host, target string) *httptest.ResponseRecorder {
	w, r := httptest.NewRecorder(), httptest.NewRequest(method, target, nil)
	r.Host = host
	h.ServeHTTP(w, r)
	return w
}

// Browsers refuse scripts and style sheets with another content type, because of nosniff.
func TestPageFilesHaveTypeAndPolicy(t *testing.T) {
	types := map[string]string{
		".html": "text/html", ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml",
	}
	entries, err := fs.ReadDir(files, "page")
	if err != nil {
		t.Fatal(err)
	}
	h := handler(NewFeed(time.Now), true)
	for _, entry := range entries {
		target := "/" + strings.TrimSuffix(entry.Name(), "index.html")
		w := get(h, "GET", "localhost", target)
		got, _, _ := strings.Cut(w.Header().Get("Content-Type"), ";")
		if want := types[path.Ext(entry.Name())]; w.Code != http.StatusOK || got != want {
			t.Errorf("GET %s = %d %s, want 200 %s", target, w.Code, got, want)
		}
		if got := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(got, "default-src 'none';") {
			t.Errorf("GET %s: Content-Security-Policy = %q, want a default of 'none'", target, got)
		}
	}
}

func TestRoutes(t *testing.T) {
	for _, c := range []struct {
		localOnly            bool
		method, host, target string
		want                 int
	}{
		{localOnly: true, method: "GET", host: "127.0.0.1:8080", target: "/", want: http.StatusOK},
		{localOnly: true, method: "GET", host: "LOCALHOST:8080", target: "/", want: http.StatusOK},
		{localOnly: true, method: "GET", host: "[::1]:8080", target: "/", want: http.StatusOK},
		{localOnly: true, method: "GET", host: "[::1]", target: "/", want: http.StatusOK},
		{localOnly: true, method: "GET", host: "example.test:8080", target: "/", want: http.StatusForbidden},
		{localOnly: true, method: "GET", host: "localhost.example.test", target: "/events", want: http.StatusForbidden},
		{localOnly: true, method: "GET", host: "127.0.0.1.example.test", target: "/events", want: http.StatusForbidden},
		{localOnly: true, method: "GET", host: "", target: "/", want: http.StatusForbidden},
		{localOnly: false, method: "GET", host: "example.test:8080", target: "/", want: http.StatusOK},
		{localOnly: true, method: "HEAD", host: "localhost", target: "/events", want: http.StatusOK},
		{localOnly: true, method: "POST", host: "localhost", target: "/events", want: http.StatusMethodNotAllowed},
		{localOnly: true, method: "GET", host: "localhost", target: "/server.go", want: http.StatusNotFound},
	} {
		if got := get(handler(NewFeed(time.Now), c.localOnly), c.method, c.host, c.target).Code; got != c.want {
			t.Errorf("%+v: status = %d", c, got)
		}
	}
}

func TestLoopbackListenerRejectsForeignHost(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer Serve(l, NewFeed(time.Now), slog.New(slog.DiscardHandler)).Close()
	conn, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if response := request(t, conn, "example.test"); response.StatusCode != http.StatusForbidden {
		t.Errorf("status = %s, want 403", response.Status)
	}
}

// request asks for the stream of events on conn.
func request(t *testing.T, conn net.Conn, host string) *http.Response {
	t.Helper()
	if _, err := io.WriteString(conn, "GET /events HTTP/1.1\r\nHost: "+host+"\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	return response
}
