//go:build integration && linux

package main

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// start runs a server until the test ends, and returns its address and its file.
func start(t *testing.T, cfg config) (addr, file string) {
	cfg.file = filepath.Join(t.TempDir(), "wal")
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
	return strings.TrimSpace(addr), cfg.file
}

// A server that acknowledged without writing would make the broker look slow.
func TestAcknowledgedRecordsAreInAMajorityOfTheFiles(t *testing.T) {
	for _, followers := range []int{0, 2} {
		t.Run(fmt.Sprint(followers, " followers"), func(t *testing.T) { testMajority(t, followers) })
	}
}

func testMajority(t *testing.T, followers int) {
	cfg := config{partitions: 3}
	var files []string
	for range followers {
		addr, file := start(t, config{follow: true})
		cfg.followers, files = append(cfg.followers, addr), append(files, file)
	}
	addr, file := start(t, cfg)
	files = append(files, file)

	client := kafkatest.NewFranz(t, kgo.SeedBrokers(addr), kgo.DefaultProduceTopic("t"),
		kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	for round := range 3 {
		var records []*kgo.Record
		for i := range 2 * cfg.partitions {
			records = append(records, kgo.StringRecord(fmt.Sprintf("record %d of round %d", i, round)))
		}
		if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
			t.Fatal(err)
		}
		copies := make([]int, len(records))
		for _, file := range files {
			stored := ostest.Read(t, file)
			for i, r := range records {
				if bytes.Contains(stored, r.Value) {
					copies[i]++
				}
			}
		}
		if slices.Min(copies) <= len(files)/2 {
			t.Errorf("round %d: the acknowledged records are in %v of %d files", round, copies, len(files))
		}
	}
}

// The test above could pass because the followers are fast. This follower never responds.
func TestCommitFailsWithoutAFollowersResponse(t *testing.T) {
	listener := ostest.Listen(t)
	go func() {
		if conn, err := listener.Accept(); err == nil {
			_, _ = readFrame(conn, nil) // the leader reports a failure
			_ = conn.Close()
		}
	}()
	f, err := dialFollowers([]string{listener.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	defer f.close()
	log, err := createLog(filepath.Join(t.TempDir(), "wal"), f)
	if err != nil {
		t.Fatal(err)
	}
	defer log.file.Close()

	number, err := log.add([]byte("batch"))
	if err != nil {
		t.Fatal(err)
	}
	if err := log.commit(number); !errors.Is(err, io.EOF) {
		t.Errorf("commit = %v, want the end of the follower's connection", err)
	}
}

func TestFollowerCatchesUpFromMoreThanAFrameBehind(t *testing.T) {
	log, err := createLog(filepath.Join(t.TempDir(), "wal"), new(followers))
	if err != nil {
		t.Fatal(err)
	}
	defer log.file.Close()

	// With an odd size, no read but the last ends between two messages.
	const size, count = 40_001, frameBytes/40_001 + 10
	var backlog []byte
	for number := range uint64(count) {
		backlog = binary.BigEndian.AppendUint32(backlog, numberBytes+size)
		backlog = append(binary.BigEndian.AppendUint64(backlog, number+1), make([]byte, size)...)
	}

	leader, conn := net.Pipe()
	ended := make(chan error, 1)
	go func() { ended <- errors.Join((&server{log: log}).follow(conn), conn.Close()) }()
	var written uint64
	_, err = leader.Write(backlog)
	err = errors.Join(err, binary.Read(leader, binary.BigEndian, &written), leader.Close(), <-ended)
	if err != nil || written != count {
		t.Errorf("the follower has written %d of %d messages: %v", written, count, err)
	}
}
