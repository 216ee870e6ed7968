// Package ostest gives tests real files and sockets. Every error ends the test.
package ostest

import (
	"net"
	"os"
	"path/filepath"
	"testing"
)

// Read returns the content of the file whose path has these elements.
func Read(t testing.TB, path ...string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

// ReadText is Read for a text file.
func ReadText(t testing.TB, path ...string) string {
	t.Helper()
	return string(Read(t, path...))
}

// Listen listens on a free loopback port. The test's cleanup closes the listener.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}
