package broker_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The batches are large enough to be written at once, and any two are fetched without verifying
// their checksums.
const freshBatches, freshValueBytes = 4, 50 << 10

// badSectorFS fails the reads of one byte of one file.
type badSectorFS struct {
	vfs.FS
	bad atomic.Pointer[badSector]
}

type badSector struct {
	name string
	at   int64
}

func (b *badSectorFS) Create(name string) (vfs.File, error) {
	f, err := b.FS.Create(name)
	return badSectorFile{f, b, name}, err
}

func (b *badSectorFS) Open(name string) (vfs.File, error) {
	f, err := b.FS.Open(name)
	return badSectorFile{f, b, name}, err
}

type badSectorFile struct {
	vfs.File
	fs   *badSectorFS
	name string
}

func (f badSectorFile) ReadAt(p []byte, off int64) (int, error) {
	if bad := f.fs.bad.Load(); bad != nil && bad.name == f.name && off <= bad.at && bad.at < off+int64(len(p)) {
		return 0, &os.PathError{Op: "read", Path: f.name, Err: syscall.EIO}
	}
	return f.File.ReadAt(p, off)
}

func (f badSectorFile) SendAt(socket uintptr, off int64, n int) (int, error) {
	return vfs.SendCopy(f, socket, off, n)
}

// freshLog is a topic with freshBatches batches of one record, and a way to fetch it.
type freshLog struct {
	t         *testing.T
	disk      *badSectorFS
	dial      func() (net.Conn, error)
	isolation int8

	topic   rawclient.Topic
	segment string
	stored  [][]byte // the batches
	starts  []int64  // their positions in the segment
}

func (l *freshLog) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// fill creates the topic and finds its batches in the data directory.
func (l *freshLog) fill(addr, dir, name string, configs map[string]string) {
	admin, err := rawclient.Dial(addr, rawclient.Options{})
	l.must(err)
	defer admin.Close()
	l.topic, err = admin.CreateReplicatedTopic(name, 1, 1, configs)
	l.must(err)

	producer, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0))
	l.must(err)
	defer producer.Close()
	for i := range freshBatches {
		key := []kgo.RecordHeader{{Key: "idempotency-key", Value: fmt.Append(nil, i)}}
		value := append([]byte(name), make([]byte, freshValueBytes)...)
		l.must(producer.ProduceSync(l.t.Context(), &kgo.Record{Topic: name, Value: value, Headers: key}).FirstErr())
	}

	records, _, err := l.fetch(0, 1<<20)
	l.must(err)
	segments, err := filepath.Glob(filepath.Join(dir, "groups", "*", "*.log"))
	l.must(err)
	for _, segment := range segments {
		content, err := os.ReadFile(segment)
		l.must(err)
		if bytes.Contains(content, records[:rawclient.BatchHeaderSize]) {
			l.segment = segment
			l.stored = slices.Collect(slices.Chunk(records, len(records)/freshBatches))
			for _, b := range l.stored {
				l.starts = append(l.starts, int64(bytes.Index(content, b)))
			}
		}
	}
}

// fetch sends one request on a new connection.
func (l *freshLog) fetch(from int, maxBytes int32) (records []byte, code int16, _ error) {
	conn, err := l.dial()
	l.must(err)
	client := rawclient.New(conn, rawclient.Options{Timeout: time.Minute})
	defer client.Close()

	req := rawclient.FetchRequest(rawclient.FetchVersion, l.topic, 0, batch.Offset(from), 0)
	req.IsolationLevel = l.isolation
	req.MaxBytes = maxBytes
	resp, err := rawclient.Roundtrip[*kmsg.FetchResponse](client, req)
	if err != nil {
		return nil, 0, err
	}
	p := resp.Topics[0].Partitions[0]
	return p.RecordBatches, p.ErrorCode, nil
}

// flip changes one byte of a batch in the segment file.
func (l *freshLog) flip(n, at int) {
	file, err := os.OpenFile(l.segment, os.O_WRONLY, 0)
	l.must(err)
	_, err = file.WriteAt([]byte{l.stored[n][at] ^ 0x40}, l.starts[n]+int64(at))
	l.must(errors.Join(err, file.Close()))
}

// Each fault is in the third batch, behind valid ones.
var freshFaults = map[string]func(*freshLog){
	"base offset":  func(l *freshLog) { l.flip(2, rawclient.FieldBaseOffset+7) },
	"length":       func(l *freshLog) { l.flip(2, rawclient.FieldBatchLength+3) },
	"leader epoch": func(l *freshLog) { l.flip(2, rawclient.FieldLeaderEpoch+3) },
	"magic":        func(l *freshLog) { l.flip(2, rawclient.FieldMagic) },
	"record that a small fetch has found": func(l *freshLog) {
		l.flip(2, freshValueBytes/2)
		_, _, _ = l.fetch(2, 1)
	},
	"unreadable record": func(l *freshLog) { l.disk.bad.Store(&badSector{l.segment, l.starts[2] + freshValueBytes/2}) },
}

// On each path of a large fetch of fresh batches, one fetch suffices to start the repair, and no
// fetch returns the corrupt batch or skips it.
func TestFreshFetchFindsCorruption(t *testing.T) {
	ca := testcert.NewCA()
	disk := &badSectorFS{FS: vfs.OS()}
	cfg := testConfig(t)
	cfg.FS = disk
	cfg.Settings = map[string]string{"log.scrub.rate": "0"}
	cfg.Listeners = []broker.ListenerConfig{{Name: "tls", Listen: "127.0.0.1:0", TLS: serverFiles(t, ca)}}
	b := start(t, cfg)

	plaintext := func() (net.Conn, error) { return net.Dial("tcp", b.Addr()) }
	encrypted := func() (net.Conn, error) { return tls.Dial("tcp", b.ListenerAddr("tls"), ca.ClientConfig()) }
	topics := 0
	for name, path := range map[string]struct {
		dial      func() (net.Conn, error)
		isolation int8
		configs   map[string]string
	}{
		"sendfile":       {dial: plaintext},
		"read_committed": {dial: plaintext, isolation: 1},
		"TLS":            {dial: encrypted},
		"between frames": {dial: plaintext, configs: map[string]string{"dedup.by": "header"}},
	} {
		for fault, inject := range freshFaults {
			t.Run(name+"/"+fault, func(t *testing.T) {
				topics++
				l := &freshLog{t: t, disk: disk, dial: path.dial, isolation: path.isolation}
				l.fill(b.Addr(), cfg.Dir, fmt.Sprint("topic-", topics), path.configs)
				valid := bytes.Join(l.stored[:2], nil)
				inject(l)

				// A response that has begun can only fail with its connection.
				if records, _, err := l.fetch(0, 1<<20); err == nil && !bytes.Equal(records, valid) {
					t.Fatalf("first fetch returned %d bytes, want the %d before the corruption", len(records), len(valid))
				}
				awaitText(t, func() string {
					_, err := os.Stat(filepath.Join(filepath.Dir(l.segment), "corrupt"))
					return fmt.Sprint("error of the corruption marker: ", err)
				}, "<nil>")

				if records, _, err := l.fetch(0, 1<<20); err != nil || !bytes.Equal(records, valid) {
					t.Errorf("second fetch = %d bytes, %v; want the %d before the corruption", len(records), err, len(valid))
				}
				if records, code, err := l.fetch(2, 1<<20); err != nil || code != kerr.KafkaStorageError.Code {
					t.Errorf("fetch at the corruption = %d bytes, code %d, %v; want KAFKA_STORAGE_ERROR", len(records), code, err)
				}
			})
		}
	}
}
