//go:build integration

package e2e

import (
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// stoppingBroker returns a broker that has received SIGTERM and is waiting for a client to read a
// response larger than the socket buffers.
func stoppingBroker(t *testing.T) (*brokerproc.Broker, net.Conn) {
	t.Helper()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	mega := bytes.Repeat([]byte{'x'}, 1_000_000)
	for range 30 {
		if a := produce(t, c, topic, rawclient.Plain(mega).Bytes()); a.Code != 0 {
			t.Fatalf("error code %d %s", a.Code, a.Text)
		}
	}
	req := rawclient.FetchRequest(rawclient.FetchVersion, topic, 0, 0, 0)
	req.MaxBytes, req.Topics[0].Partitions[0].PartitionMaxBytes = 30_000_000, 30_000_000
	reader, err := net.DialTimeout("tcp", b.Addr(), waitTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = reader.Close() })
	frame, _ := c.Frame(req)
	if _, err := reader.Write(frame); err != nil {
		t.Fatal(err)
	}
	// The first byte shows that the broker is writing the response.
	if _, err := io.ReadFull(reader, make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if err := b.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	return b, reader
}

// After SIGTERM the broker is live but not ready, so that it gets no new clients.
func TestNotReadyWhileStopping(t *testing.T) {
	t.Parallel()
	b, reader := stoppingBroker(t)
	awaitStatus(t, b, "/readyz", http.StatusServiceUnavailable)
	awaitStatus(t, b, "/livez", http.StatusOK)
	if err := reader.Close(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if code, err := b.Wait(ctx); err != nil || code != 0 {
		t.Errorf("code %d, %v:\n%s", code, err, b.Output())
	}
}

// A second signal kills the broker without waiting for the graceful shutdown.
func TestSecondSignalKillsBroker(t *testing.T) {
	t.Parallel()
	b, _ := stoppingBroker(t)
	awaitStatus(t, b, "/readyz", http.StatusServiceUnavailable)
	began := time.Now()
	if code, err := b.Terminate(t.Context()); err != nil || code != -1 {
		t.Errorf("exit code = %d, %v, want death by signal:\n%s", code, err, b.Output())
	}
	if took := time.Since(began); took > 5*time.Second {
		tooSlow(t, "broker exited %v after the second signal", took)
	}
}
