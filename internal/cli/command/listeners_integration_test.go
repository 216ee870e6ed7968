//go:build integration

package command

import (
	"context"
	"net"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestRepeatedListenFlagsBindEveryAddress(t *testing.T) {
	args := []string{"serve", "--data", t.TempDir(), "--set", "disk.reserve.bytes=4096"}
	var addresses []string
	for _, flag := range []string{"--listen", "--listen", "--http", "--http", "--peer-listen", "--peer-listen"} {
		address := freeAddr(t)
		args, addresses = append(args, flag, address), append(addresses, address)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	root := rootCommand(nil)
	root.SetArgs(append(args, "--founders", addresses[4]))
	ended := make(chan error, 1)
	go func() { ended <- root.ExecuteContext(ctx) }()
	for _, address := range addresses[:2] {
		c := dial(t, address, ended)
		resp, err := rawclient.Roundtrip[*kmsg.MetadataResponse](c, &kmsg.MetadataRequest{Version: 4})
		if _ = c.Close(); err != nil {
			t.Fatal(err)
		}
		if b := resp.Brokers[0]; (&net.TCPAddr{IP: net.ParseIP(b.Host), Port: int(b.Port)}).String() != addresses[1] {
			t.Errorf("%s advertises %s:%d, want the last --listen, %s", address, b.Host, b.Port, addresses[1])
		}
	}
	for _, address := range addresses[2:4] {
		if status, _ := get(t, "http://"+address+"/readyz"); status != http.StatusOK {
			t.Errorf("%s: /readyz = %d, want 200", address, status)
		}
	}
	for _, address := range addresses[4:] {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
	}
	stop()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}
