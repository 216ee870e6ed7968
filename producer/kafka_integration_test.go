//go:build integration

package producer_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// javaContext limits a download and the start of a JVM. It only ends hangs.
func javaContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// downloadKafka returns the directory of Apache Kafka's jars.
func downloadKafka(t *testing.T) string {
	lib, err := apachekafka.Download(javaContext(t), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return lib
}

func TestBehaviorOnApacheKafka(t *testing.T) {
	lib := downloadKafka(t)
	runSuite(t, func(t *testing.T, settings ...string) string {
		return apachekafka.StartForTest(t, lib, settings...)
	})
}

func TestKeysArePartitionedAsByTheJavaClient(t *testing.T) {
	keys := [][]byte{{}, []byte("invoice-1"), []byte("größe"), []byte("注文"), bytes.Repeat([]byte{0xff}, 1000)}
	random := rand.NewChaCha8([32]byte{})
	for i := range 900 { // the hash treats the last one to three bytes separately
		keys = append(keys, make([]byte, 1+i%9))
		_, _ = random.Read(keys[len(keys)-1])
	}
	cluster := oncemqtest.Start(t)
	var records []producer.Record
	var input bytes.Buffer
	for _, partitions := range []int{1, 2, 3, 7, 12, 50} {
		topic := fmt.Sprint("partitions-", partitions)
		cluster.CreateTopic(topic, partitions)
		for _, key := range keys {
			records = append(records, producer.Record{Topic: topic, Key: key})
			fmt.Fprintf(&input, "%s:%x\n", topic, key)
		}
	}
	file := filepath.Join(t.TempDir(), "keys")
	if err := os.WriteFile(file, input.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	java := exec.CommandContext(javaContext(t), "java", "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(downloadKafka(t), "*"),
		filepath.Join("testdata", "Partitions.java"), cluster.BootstrapServers(), file)
	var stderr bytes.Buffer
	java.Stderr = &stderr
	output, err := java.Output()
	want := strings.Fields(string(output))
	if err != nil || len(want) != len(records) {
		t.Fatalf("Partitions.java printed %d partitions, want %d: %v\n%s", len(want), len(records), err, &stderr)
	}
	p, ctx := newProducer(t, cluster.BootstrapServers()), hangContext(t)
	for i, r := range records {
		p.SendAsync(ctx, r, func(got producer.Metadata, err error) {
			if err != nil || fmt.Sprint(got.Partition) != want[i] {
				t.Errorf("topic %s, key %x: result = %+v, %v, want partition %s", r.Topic, r.Key, got, err, want[i])
			}
		})
	}
	if err := p.Close(); err != nil {
		t.Fatal(err)
	}
}
