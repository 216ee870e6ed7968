package api

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"regexp"
	"strings"
)

// compressions matches the content codings that change a body.
var compressions = regexp.MustCompile(`\b(gzip|br|deflate|zstd|compress|snappy|lz4)\b`)

// plainBody returns the body without its Content-Encoding, and its size, which is negative if it is
// not known. The caller must limit what it reads. bytesMax limits the body as it is sent.
func (c *call) plainBody(bytesMax int64) (body io.Reader, size int64, err error) {
	switch encoding := strings.ToLower(strings.Join(c.r.Header.Values("Content-Encoding"), ", ")); {
	case !compressions.MatchString(encoding): // many clients put a charset there
		return c.r.Body, c.r.ContentLength, nil
	case encoding == "gzip" || encoding == "x-gzip":
		return &gzipBody{sent: sentBody{body: c.r.Body, bytesMax: bytesMax}}, -1, nil
	default:
		c.w.Header().Set("Accept-Encoding", "gzip")
		return nil, 0, newError(http.StatusUnsupportedMediaType, "UNSUPPORTED_MEDIA_TYPE",
			"Content-Encoding %.100q is not supported: must be gzip or absent", encoding)
	}
}

// gzipBody decompresses a body. Its errors are those of the connection, or else an *httpError.
type gzipBody struct {
	sent  sentBody
	plain *gzip.Reader // nil until the first read, because creating it waits for the client
}

// Read implements io.Reader.
func (b *gzipBody) Read(p []byte) (n int, err error) {
	if b.plain == nil {
		b.plain, err = gzip.NewReader(&b.sent)
	}
	if err == nil {
		n, err = b.plain.Read(p)
	}

	switch {
	case err == nil, errors.Is(err, io.EOF):
		return n, err
	case b.sent.err != nil:
		return n, b.sent.err
	}
	return n, badRequest("invalid body: it has Content-Encoding gzip, but cannot be decompressed: %v; "+
		"curl sends a file unchanged with --data-binary, but not with -d", err)
}

// sentBody limits a compressed body, which can be endless and yet empty. It keeps its error, so that a
// broken connection is not taken for invalid data.
type sentBody struct {
	body           io.Reader
	read, bytesMax int64
	err            error
}

// Read implements io.Reader.
func (b *sentBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	b.read += int64(n)
	if b.read > b.bytesMax {
		err = tooLarge(b.bytesMax, "bytes")
	}

	if err != nil && !errors.Is(err, io.EOF) {
		b.err = err
	}
	return n, err
}
