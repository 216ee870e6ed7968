package transport

import (
	"bufio"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// childOf is the environment variable that passes the parent's address to TestKilledProcess's
// child.
const childOf = "ONCEMQ_PEER_TEST_PARENT"

// childNode runs node 2 in a child process. It prints its address and sends until it is killed.
func childNode(parent string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	up := make(chan struct{}, 1)
	secure := defaultTLS()
	here := Listen(l, secure, slog.New(slog.DiscardHandler), nil, func([]byte) []byte { return nil })
	transport := here.Join(Config{Cluster: testCluster, Self: 2, Disk: diskOf(2), Peers: []Peer{{ID: 1, Address: parent, Disk: diskOf(1)}},
		Dial: secure.Dialer(nil), Logger: slog.New(slog.DiscardHandler), Handler: &upOnly{up: up}})
	json.NewEncoder(os.Stdout).Encode(l.Addr().String())
	<-up
	for i := uint64(0); ; i++ {
		transport.Send(1, []*pb.Message{appOf(2, 1, i, make([]byte, 4000)), testMessage(pb.MsgHeartbeat, 2, 1, 0)})
		if i%64 == 0 {
			transport.Call(context.Background(), 1, 1, nil) // backpressure from the parent
		}
	}
}

// upOnly is a Handler that waits for its peer.
type upOnly struct {
	nopHandler
	up chan struct{}
}

func (u *upOnly) Up(NodeID, uint64)  { u.up <- struct{}{} }
func (u *upOnly) Down(NodeID)        { os.Exit(1) }
func (u *upOnly) Unreachable(NodeID) {}

// After kill -9 in the middle of a stream, Down is called without waiting for the idle timeout, and
// no message follows.
func TestKilledProcess(t *testing.T) {
	a := newTestNetwork(false).newNode(t, 1, "127.0.0.1:0")
	child := exec.Command(os.Args[0])
	child.Env = append(os.Environ(), childOf+"="+a.address)
	child.Stderr = os.Stderr
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	killed := false
	defer func() {
		if !killed {
			child.Process.Kill()
		}
		child.Wait()
	}()
	var address string
	line, err := bufio.NewReader(out).ReadBytes('\n')
	if err == nil {
		err = json.Unmarshal(line, &address)
	}
	if err != nil {
		t.Fatal(err)
	}
	a.config.Peers = []Peer{{ID: 2, Address: address, Disk: diskOf(2)}}
	a.join()
	a.await(t, "up")
	for range 1000 {
		a.await(t, "message")
	}
	child.Process.Kill()
	killed = true
	a.await(t, "down")
	wantDownByClose(t, a)
	a.listener.Close()
	for len(a.events) > 0 {
		if e := <-a.events; e.what == "message" || e.what == "down" {
			t.Fatalf("event after Down: %+v", e)
		}
	}
}
