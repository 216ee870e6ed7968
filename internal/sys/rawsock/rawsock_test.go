package rawsock

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"
)

func tcpPair(t *testing.T) (a, b net.Conn) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = net.Dial("tcp", l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { a.Close(); b.Close() })
	return a, b
}

func TestTryWriteStopsAtAFullSocketAndWriteGoesOn(t *testing.T) {
	a, b := tcpPair(t)
	w, chunk := NewWriter(a), make([]byte, 10_007)
	for i := range chunk {
		chunk[i] = byte(i % 251)
	}
	var want []byte
	for n := len(chunk); n == len(chunk); {
		n = w.TryWrite(chunk)
		want = append(want, chunk[:n]...)
	}
	if len(want) == 0 {
		t.Fatal("an empty socket took nothing")
	}
	go func() {
		defer a.Close()
		for _, b := range [][]byte{chunk, bytes.Repeat(chunk, 10)} {
			if n, err := w.Write(b); n != len(b) || err != nil {
				t.Errorf("Write of %d bytes = %d, %v", len(b), n, err)
			}
		}
	}()
	got, err := io.ReadAll(NewReader(b))
	if want = append(want, bytes.Repeat(chunk, 11)...); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("read %d bytes, %v; want the %d written", len(got), err, len(want))
	}
}

func TestTryWriteMoreKeepsItsPlaceInTheStream(t *testing.T) {
	a, b := tcpPair(t)
	w := NewWriter(a)
	if n := w.TryWriteMore([]byte("head")); n != 4 {
		t.Fatalf("an empty socket took %d of 4 bytes", n)
	}
	if _, err := w.Write([]byte("body")); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 8)
	if _, err := io.ReadFull(b, got); string(got) != "headbody" || err != nil {
		t.Fatalf("read %q, %v", got, err)
	}
}

func TestErrorsAreThoseOfPackageNet(t *testing.T) {
	for _, test := range []struct {
		cause func(local, remote net.Conn)
		want  error
	}{
		{func(local, _ net.Conn) { local.SetDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded},
		{func(local, _ net.Conn) { local.Close() }, net.ErrClosed},
		{func(_, remote net.Conn) { remote.(*net.TCPConn).SetLinger(0); remote.Close() }, syscall.ECONNRESET},
	} {
		local, remote := tcpPair(t)
		failed := make(chan error)
		go func() {
			_, err := NewReader(local).Read(make([]byte, 1))
			failed <- err
		}()
		test.cause(local, remote)
		if err := <-failed; !errors.Is(err, test.want) {
			t.Errorf("Read: %v, want %v", err, test.want)
		}
		if n, err := NewWriter(local).Write([]byte{1}); n != 0 || err == nil {
			t.Errorf("Write after %v = %d, %v; want an error", test.want, n, err)
		}
	}
}

func TestOtherConnectionsUseTheirOwnMethods(t *testing.T) {
	a, b := net.Pipe()
	w := NewWriter(a)
	if w.CanTry() || w.TryWrite([]byte("no")) != 0 {
		t.Fatal("a pipe cannot be written without waiting")
	}
	go func() {
		w.Write([]byte("yes"))
		a.Close()
	}()
	if got, err := io.ReadAll(NewReader(b)); string(got) != "yes" || err != nil {
		t.Fatalf("read %q, %v", got, err)
	}
}
