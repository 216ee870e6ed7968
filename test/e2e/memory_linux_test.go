//go:build integration

package e2e

import (
	"bytes"
	"encoding/binary"
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// A hundred connections that announce 100 MiB frames but send only a part use limited memory.
func TestPartialFramesUseLimitedMemory(t *testing.T) {
	t.Parallel()
	const (
		connections = 100
		claimed     = 100 << 20
		sent        = 256 << 10
		peakMax     = 128 << 20 // 25 MiB is sent, 10 GiB announced
	)
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	steady := dial(t, b)
	topic := newTopic(t, steady, 1)
	idle, _, err := b.Memory()
	if err != nil {
		t.Fatal(err)
	}
	raw := rawclient.Plain(bytes.Repeat([]byte("x"), sent)).Bytes()
	req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, raw)
	var claims []*rawclient.Client
	for range connections {
		c := dial(t, b)
		part, _ := c.Frame(req)
		binary.BigEndian.PutUint32(part, claimed)
		if err := c.SendRaw(part[:sent]); err != nil {
			t.Fatal(err)
		}
		claims = append(claims, c)
	}
	for i := range 100 { // other clients are still served
		mustStore(t, steady, topic, rawclient.Plain([]byte("x")).Bytes(), batch.Offset(i))
	}
	for _, c := range claims {
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	now, peak, err := b.Memory()
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("RSS: idle %d MiB, with partial frames %d MiB, peak %d MiB", idle>>20, now>>20, peak>>20)
	if peak > peakMax {
		t.Errorf("%d connections announcing %d MiB each: peak RSS = %d MiB, want at most %d",
			connections, claimed>>20, peak>>20, peakMax>>20)
	}
}
