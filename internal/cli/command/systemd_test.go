package command

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

func TestSystemdIsNotifiedOfReadyAndStopping(t *testing.T) {
	address := filepath.Join(t.TempDir(), "notify")
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: address, Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer manager.Close()
	t.Setenv("NOTIFY_SOCKET", address)
	hear := func(want string) {
		t.Helper()
		message := make([]byte, 64)
		n, err := manager.Read(message)
		if err != nil || string(message[:n]) != want {
			t.Errorf("notification = %q, %v, want %q", message[:n], err, want)
		}
	}
	withBroker(t, t.TempDir(), func(*rawclient.Client, string) { hear("READY=1") })
	hear("STOPPING=1")
}
