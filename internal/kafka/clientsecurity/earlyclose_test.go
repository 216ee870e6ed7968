package clientsecurity

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
)

// failingConn fails each write, and each read after its response.
type failingConn struct {
	net.Conn
	response io.Reader
	err      error
}

func (c failingConn) Read(b []byte) (int, error) {
	return io.MultiReader(c.response, iotest.ErrReader(c.err)).Read(b)
}

func (c failingConn) Write([]byte) (int, error) { return 0, c.err }

func (failingConn) RemoteAddr() net.Addr { return nil }

func TestOnlyACloseBeforeAnyResponseIsADialError(t *testing.T) {
	for _, cause := range []error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, os.ErrDeadlineExceeded} {
		for _, response := range []string{"", "x"} {
			conn := EarlyCloseAsDialError(failingConn{response: strings.NewReader(response), err: cause})
			_, _ = conn.Read(make([]byte, 1))

			_, readErr := conn.Read(make([]byte, 1))
			_, writeErr := conn.Write([]byte("request"))

			want := response == "" && cause != os.ErrDeadlineExceeded
			for _, err := range []error{readErr, writeErr} {
				op, ok := errors.AsType[*net.OpError](err)
				if isDial := ok && op.Op == "dial"; isDial != want || !errors.Is(err, cause) {
					t.Errorf("%v after the response %q: error = %v, want a dial error: %t", cause, response, err, want)
				}
			}
		}
	}
}
