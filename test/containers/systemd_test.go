//go:build containers && linux

package containers_test

import (
	"fmt"
	"net"
	"strconv"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// systemdRoot imports an image with the unit, into which the machine's /usr is mounted. Its targets
// are empty, so that systemd starts nothing else.
const systemdRoot = `
mkdir -p "$1"/{etc,units,tmp,var/tmp,var/lib,local/bin}
cp packaging/oncemq.toml "$1/etc"
cd "$1"
cat >units/oncemq.service
cp "$2" local/bin/
ln -s usr/{bin,sbin,lib,lib64} .
echo '[Unit]' | tee units/{sysinit,basic}.target
tar -c --exclude local . | ` + dockerClient + ` import - systemd`

func TestServiceStartsOnceItsPortIsFree(t *testing.T) {
	needImage(t)
	root := t.TempDir()
	run(t, ostest.ReadText(t, repository+"/packaging/oncemq.service"), "bash", "-ec", systemdRoot, "bash", root, hostBinary)
	busy, err := net.Listen("tcp", "127.0.0.1:9092")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	// systemd needs to mount for the unit's sandbox, and to write to the container's own cgroup.
	c := start(t, "--tty", "--network=host", "--cgroupns=private", "--cap-add=SYS_ADMIN", "--tmpfs=/run",
		"-v", "/usr:/usr:ro", "-v", root+"/local:/usr/local:ro", "-e", "container=docker", "-e", "SYSTEMD_UNIT_PATH=/units",
		"systemd", "sh", "-c", `mount -o remount,bind,rw /sys/fs/cgroup/systemd || mount -o remount,bind,rw /sys/fs/cgroup
		exec /lib/systemd/systemd --unit=oncemq.service --log-target=console`)
	property := func(name string) string {
		out, _ := try("", dockerClient, "exec", string(c), "systemctl", "show", "oncemq", "--value", "-p", name)
		return out
	}
	await(t, "more restarts than systemd's default limit of 5", func() error {
		if n, _ := strconv.Atoi(property("NRestarts")); n < 8 {
			return fmt.Errorf("%d restarts, and the service is %q", n, property("ActiveState"))
		}
		return nil
	})
	busy.Close()
	await(t, "start of the service", func() error { return contains(property("SubState"), "running") })
	run(t, "", hostBinary, "topic", "create", "payments")
}
