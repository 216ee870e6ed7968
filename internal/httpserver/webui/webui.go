// Package webui serves the console: a static page that reads and changes the cluster through /v1.
//
// The page is plain ES modules without a build step. Its routes are in the URL's fragment and its
// URLs are relative, so it also works below a proxy's path prefix. page/third_party holds
// unmodified files of uPlot's npm package. It is not named vendor, which module archives omit.
package webui

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"fmt"
	"net/http"
	"path"
	"strings"
	"time"
)

//go:embed page
var files embed.FS

// contentSecurityPolicy allows only the page's own files and requests. Trusted Types without a
// policy make the browser reject every call that would parse a string as markup or script.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; " +
	"img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; " +
	"frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Handler returns a handler that serves the page at "/" and its files under "/console/", to GET
// and HEAD. It checks no access, holds no state and does no work before the first request.
func Handler() http.Handler {
	return http.HandlerFunc(serve)
}

func serve(w http.ResponseWriter, r *http.Request) {
	header := w.Header()
	header.Set("Content-Security-Policy", contentSecurityPolicy)
	header.Set("X-Content-Type-Options", "nosniff")
	header.Set("Referrer-Policy", "same-origin")
	header.Set("Cross-Origin-Resource-Policy", "same-origin")
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		header.Set("Allow", "GET, HEAD")
		http.Error(w, "method not allowed", http.StatusMethodNotAllowed)
		return
	}

	name := fileName(r.URL.Path)
	content, err := files.ReadFile("page/" + name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	// The browser revalidates each file, so that it never mixes the files of two releases.
	sum := sha256.Sum256(content)
	header.Set("ETag", fmt.Sprintf(`"%x"`, sum[:16]))
	header.Set("Cache-Control", "no-cache")
	header.Set("Content-Type", contentType(name))
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(content))
}

// fileName returns the file below page that a URL's path names, or "".
func fileName(urlPath string) string {
	if urlPath == "/" {
		return "index.html"
	}
	// The page's relative URLs work only at "/".
	if name, ok := strings.CutPrefix(urlPath, "/console/"); ok && name != "index.html" {
		return name
	}
	return ""
}

// contentType does not use package mime, whose types depend on the host's files. A browser rejects
// a module of any other type.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	default:
		return "text/plain; charset=utf-8"
	}
}
