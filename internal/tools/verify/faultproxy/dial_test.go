package faultproxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

func TestDialRelaysUntilAResponseMustBeDropped(t *testing.T) {
	echo := ostest.Listen(t)
	go func() {
		if conn, err := echo.Accept(); err == nil {
			_, _ = io.Copy(conn, conn)
			_ = conn.Close()
		}
	}()
	kept, dropped := []byte{0, 0, 0, 1, 'a'}, []byte{0, 0, 0, 1, 'b'}
	p, err := New(Options{MustDrop: func(_ uint64, frame []byte) bool { return bytes.Equal(frame, dropped) }})
	if err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel() // a client that is closing must not abandon its handshake
	conn, err := p.Dial(ended, "tcp", echo.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for _, frame := range [][]byte{kept, dropped} {
		if _, err := conn.Write(frame); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, kept) || p.Counts()[DropAndClose] != 1 {
		t.Errorf("read %q, %v after %v, want only the first response", got, err, p.Counts())
	}
	if _, err := conn.Write(kept); !errors.Is(err, net.ErrClosed) {
		t.Errorf("write after the drop = %v, want net.ErrClosed", err)
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
	if _, err := p.Dial(t.Context(), "tcp", echo.Addr().String()); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Dial after Close = %v, want net.ErrClosed", err)
	}
}
