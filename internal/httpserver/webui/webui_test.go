package webui

import (
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"strings"
	"testing"
)

func request(method, target string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, nil)
	if len(header) > 0 {
		r.Header.Set(header[0], header[1])
	}
	w := httptest.NewRecorder()
	Handler().ServeHTTP(w, r)
	return w
}

func TestResponses(t *testing.T) {
	for _, c := range []struct {
		method, target string
		status         int
		contentType    string
	}{
		{"GET", "/", 200, "text/html"},
		{"HEAD", "/", 200, "text/html"},
		{"GET", "/console/main.js", 200, "text/javascript"},
		{"GET", "/console/styles/frame.css", 200, "text/css"},
		{"GET", "/console/icon.svg", 200, "image/svg+xml"},
		{"GET", "/console/third_party/uplot-1.6.32/LICENSE", 200, "text/plain"},
		{"GET", "/console/", 404, "text/plain"},
		{"GET", "/console/lib", 404, "text/plain"},
		{"GET", "/console/index.html", 404, "text/plain"},
		{"GET", "/console/lib/../main.js", 404, "text/plain"},
		{"GET", "/main.js", 404, "text/plain"},
		{"POST", "/", 405, "text/plain"},
	} {
		w := request(c.method, c.target)
		if got := w.Header().Get("Content-Type"); w.Code != c.status || !strings.HasPrefix(got, c.contentType) {
			t.Errorf("%s %s = %d, %s; want %d, %s", c.method, c.target, w.Code, got, c.status, c.contentType)
		}
		policy := w.Header().Get("Content-Security-Policy")
		if !strings.HasPrefix(policy, "default-src 'none';") || strings.Contains(policy, "unsafe") ||
			!strings.Contains(policy, "frame-ancestors 'none'") || !strings.Contains(policy, "require-trusted-types-for") {
			t.Errorf("%s %s has the policy %q, want a strict one", c.method, c.target, policy)
		}
	}
}

func TestOnlyUnchangedFilesComeFromTheCache(t *testing.T) {
	header := request("GET", "/console/main.js").Header()
	if got := header.Get("Cache-Control"); got != "no-cache" {
		t.Errorf("Cache-Control = %q, want no-cache", got)
	}
	if w := request("GET", "/console/main.js", "If-None-Match", header.Get("ETag")); w.Code != http.StatusNotModified {
		t.Errorf("status with the file's ETag = %d, want 304", w.Code)
	}
	if w := request("GET", "/console/lib/dom.js", "If-None-Match", header.Get("ETag")); w.Code != http.StatusOK {
		t.Errorf("status with the ETag of other content = %d, want 200", w.Code)
	}
}

// Without a build step, nothing else notices a missing or unused file before a browser does.
func TestPageUsesExactlyTheEmbeddedFiles(t *testing.T) {
	reference := regexp.MustCompile(`(?:from|href=|src=) ?"((?:\.\.?|console)/[^"]+)"`)
	used := map[string]bool{}
	var visit func(target string)
	visit = func(target string) {
		if used[fileName(target)] {
			return
		}
		used[fileName(target)] = true
		w := request("GET", target)
		if w.Code != http.StatusOK {
			t.Errorf("GET %s = %d, want 200", target, w.Code)
		}
		for _, match := range reference.FindAllStringSubmatch(w.Body.String(), -1) {
			visit(path.Join(path.Dir(target), match[1]))
		}
	}
	visit("/")

	err := fs.WalkDir(files, "page", func(name string, entry fs.DirEntry, err error) error {
		// A script's types are referred to only in comments.
		exempt := name == "page/lib/schemas.js" || path.Base(name) == "LICENSE"
		if err == nil && !entry.IsDir() && !exempt && !used[strings.TrimPrefix(name, "page/")] {
			t.Errorf("%s is unused", name)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
