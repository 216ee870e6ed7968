package command

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/broker/config"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestRepeatedListenFlagsBindEveryAddress(t *testing.T) {
	args := []string{"serve", "--data", t.TempDir(), "--set", "disk.reserve.bytes=4096"}
	var addresses []string
	for _, flag := range []string{"--listen", "--listen", "--http", "--http", "--peer-listen", "--peer-listen"} {
		address, err := brokerproc.FreeAddr()
		if err != nil {
			t.Fatal(err)
		}
		args, addresses = append(args, flag, address), append(addresses, address)
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	root := rootCommand()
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

// Only the default addresses stand for both loopbacks. An IP address that is given means itself.
func TestDefaultAddressesUseBothLoopbacks(t *testing.T) {
	for environment, want := range map[string]string{
		"":                             "localhost:9092 127.0.0.1:9092 localhost:9644",
		"ONCEMQ_ADVERTISE=a:1":         "localhost:9092 a:1 localhost:9644",
		"ONCEMQ_LISTEN=127.0.0.1:9092": "127.0.0.1:9092  localhost:9644",
		"ONCEMQ_HTTP=127.0.0.1:9644":   "localhost:9092 127.0.0.1:9092 127.0.0.1:9644",
	} {
		flags := serveCommand().Flags()
		cfg, err := config.Load(flags, strings.Fields(environment), readConfigFile)
		if err != nil {
			t.Fatal(err)
		}
		value := func(flag string) string { return flags.Lookup(flag).Value.String() }
		o := serveOptions{listen: value("listen"), advertise: value("advertise"), http: value("http")}
		o.useBothLoopbacks(cfg)
		if got := o.listen + " " + o.advertise + " " + o.http; got != want {
			t.Errorf("%s: listen, advertise and http = %q, want %q", environment, got, want)
		}
	}
}

func TestLaterListenFlagOverridesAPublicAddress(t *testing.T) {
	for first, want := range map[string]string{
		"0.0.0.0:1": "127.0.0.1:1", ":2": "127.0.0.1:1", "a:1": "127.0.0.1:1", "[::1]:1,10.0.0.1:1": "127.0.0.1:1",
		"[::1]:1": "[::1]:1,127.0.0.1:1", "localhost:2": "localhost:2,127.0.0.1:1",
	} {
		cmd, stderr, _ := parseOnly(t, "serve", "--listen", first, "--listen", "127.0.0.1:1")
		got := cmd.Flag("listen").Value.String()
		if warned := strings.Contains(stderr, first); got != want || warned == strings.Contains(got, first) {
			t.Errorf("after %s: --listen = %s, stderr %q; want %s, and a warning only if it is replaced", first, got, stderr, want)
		}
	}
}
