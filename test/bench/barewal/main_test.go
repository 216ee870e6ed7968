//go:build integration && linux

package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A server that acknowledged without writing would make the broker look slow.
func TestAcknowledgedRecordsAreInTheFile(t *testing.T) {
	cfg := config{file: filepath.Join(t.TempDir(), "wal"), partitions: 3}
	printed, out := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- run(t.Context(), cfg, out)
		_ = out.Close()
	}()
	t.Cleanup(func() {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	addr, err := bufio.NewReader(printed).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimSpace(addr)), kgo.DefaultProduceTopic("t"),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for round := range 3 {
		var records []*kgo.Record
		for i := range 2 * cfg.partitions {
			records = append(records, kgo.StringRecord(fmt.Sprintf("record %d of round %d", i, round)))
		}
		if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		stored, err := os.ReadFile(cfg.file)
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range records {
			if !bytes.Contains(stored, r.Value) {
				t.Errorf("%s is acknowledged, but not in the file", r.Value)
			}
		}
	}
}
