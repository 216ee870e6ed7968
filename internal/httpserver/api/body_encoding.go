package api

import (
	"compress/gzip"
	"errors"
	"io"
	"net/http"
	"strings"
)

// plainBody returns the body without its Content-Encoding, and its size, which is negative if it is
// not known. The caller must limit what it reads. bytesMax limits a compressed body as it is sent,
// because that can be endless and yet empty.
func (c *call) plainBody(bytesMax int64) (body io.Reader, size int64, err error) {
	switch encoding := strings.ToLower(strings.Join(c.r.Header.Values("Content-Encoding"), ", ")); encoding {
	case "", "identity", "utf-8", "utf8": // many clients put their charset there
		return c.r.Body, c.r.ContentLength, nil
	case "gzip", "x-gzip":
		return &gzipBody{sent: http.MaxBytesReader(nil, c.r.Body, bytesMax)}, -1, nil
	default:
		c.w.Header().Set("Accept-Encoding", "gzip")
		return nil, 0, newError(http.StatusUnsupportedMediaType, "UNSUPPORTED_MEDIA_TYPE",
			"Content-Encoding %.100q is not supported: must be gzip or absent", encoding)
	}
}

// gzipBody decompresses a body. Its errors are those of the connection, or else an *httpError.
type gzipBody struct {
	sent  io.Reader
	plain *gzip.Reader // nil until the first read, because creating it waits for the client
}

// Read implements io.Reader.
func (b *gzipBody) Read(p []byte) (n int, err error) {
	if b.plain == nil {
		b.plain, err = gzip.NewReader(b.sent)
	}
	if err == nil {
		n, err = b.plain.Read(p)
	}
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}

	// The data is at fault only if all of it has arrived.
	_, sentErr := io.Copy(io.Discard, b.sent)
	if exceeded, ok := errors.AsType[*http.MaxBytesError](sentErr); ok {
		return n, tooLarge(exceeded.Limit, "bytes")
	}
	if sentErr != nil {
		return n, sentErr
	}
	return n, badRequest("invalid body: it has Content-Encoding gzip, but cannot be decompressed: %v; "+
		"curl sends a file unchanged with --data-binary, but not with -d", err)
}
