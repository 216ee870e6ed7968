//go:build soak && linux

package machines_test

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// clockStep is the time between the clocks of two machines.
const clockStep = 20 * time.Second

// machine is a virtual machine with a root disk, and a second disk for /srv.
type machine struct {
	t    *testing.T
	name string
	// number is the last byte of the machine's IP and MAC addresses.
	number int
	// clockOffset is how far the machine's hardware clock is ahead of the test's clock.
	clockOffset time.Duration
	disks       []*disk
	// dataDir is the broker's data directory.
	dataDir string
	// console is the file with the output of QEMU and the serial port, since the last boot.
	console string
	// qemu is nil while the power is off.
	qemu *exec.Cmd
}

// newMachine returns a machine whose power is off. A test that fails prints the machine's logs.
func newMachine(t *testing.T, name string, number int, clockOffset time.Duration) *machine {
	t.Helper()
	dir := t.TempDir()
	empty := filepath.Join(dir, "empty")
	if out, err := exec.Command("mkfs.ext4", "-q", "-b", "4096", empty, "3G").CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v\n%s", err, out)
	}

	m := &machine{
		t:           t,
		name:        name,
		number:      number,
		clockOffset: clockOffset,
		disks:       []*disk{newDisk(t, filepath.Join(imageDir, "disk")), newDisk(t, empty)},
		dataDir:     defaultDataDir,
		console:     filepath.Join(dir, "console"),
	}
	t.Cleanup(func() {
		if m.qemu == nil {
			return
		}
		if t.Failed() {
			journal, _ := m.try("journalctl --lines 150 --unit 'oncemq*'", "")
			t.Logf("console of %s:\n%s\njournal of %s:\n%s", name, readText(t, m.console), name, journal)
		}
		powerOff(m)
	})
	return m
}

func (m *machine) String() string { return m.name }

func (m *machine) address() string { return fmt.Sprint("192.0.2.", m.number) }

// onEach runs a step on all machines at once, and ends the test if the step fails on any of them.
func onEach(t *testing.T, machines []*machine, step func(*testing.T, *machine)) {
	t.Helper()
	var running sync.WaitGroup
	for _, m := range machines {
		running.Go(func() {
			t.Run(m.name, func(t *testing.T) {
				bound := *m
				bound.t = t
				step(t, &bound)
			})
		})
	}

	running.Wait()
	if t.Failed() {
		t.FailNow()
	}
}

// powerOn starts machines, and waits until they have booted.
func powerOn(machines ...*machine) {
	for _, m := range machines {
		m.startEmulator()
	}
	for _, m := range machines {
		m.awaitBoot()
	}
}

// startEmulator boots the kernel directly, and does not wait for it.
func (m *machine) startEmulator() {
	m.t.Helper()
	kernelArgs := strings.Join([]string{
		"root=/dev/vda console=ttyS0 quiet systemd.hostname=" + m.name,
		"net.ifnames=0 ip=" + m.address() + ":::255.255.255.0::eth0:none",
		// Emulation is slow, so the kernel skips its self-tests and hardening, and systemd waits longer.
		"no_timer_check cryptomgr.notests mitigations=off init_on_alloc=0",
		fmt.Sprint("systemd.default_timeout_start_sec=", patience.Seconds()),
		// Unsynced writes stay in the page cache for an hour, however slowly the test reaches the cut.
		"sysctl.vm.dirty_writeback_centisecs=360000",
	}, " ")
	args := []string{
		"-accel", "tcg", "-m", "1G", "-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio",
		"-kernel", filepath.Join(imageDir, "kernel"), "-initrd", filepath.Join(imageDir, "initrd"), "-append", kernelArgs,
		"-rtc", "base=" + time.Now().Add(m.clockOffset).UTC().Format("2006-01-02T15:04:05"),
		"-netdev", "tap,id=net,script=no,downscript=no,ifname=tap-" + m.name,
		"-device", fmt.Sprintf("virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:%02x", m.number),
		"-device", "virtio-rng-pci",
	}
	for i, d := range m.disks {
		args = append(args,
			"-drive", fmt.Sprintf("id=disk%d,if=none,format=raw,file=nbd+unix:///?socket=%s", i, d.socket),
			"-device", fmt.Sprintf("virtio-blk-pci,drive=disk%d,logical_block_size=%d,physical_block_size=%[2]d,write-zeroes=off", i, blockBytes))
	}

	console, err := os.Create(m.console)
	if err != nil {
		m.t.Fatal(err)
	}
	defer console.Close()

	qemu := exec.Command("qemu-system-x86_64", args...)
	qemu.Stdout, qemu.Stderr = console, console
	// Linux shares the CPUs among sessions, so busy programs in another terminal do not starve QEMU.
	qemu.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := qemu.Start(); err != nil {
		m.t.Fatal(err)
	}
	m.qemu = qemu
}

// powerOff cuts the power of machines at the same moment.
func powerOff(machines ...*machine) {
	for _, m := range machines {
		if err := m.qemu.Process.Kill(); err != nil {
			m.t.Errorf("kill the emulator of %s: %v", m.name, err)
		}
	}
	for _, m := range machines {
		_ = m.qemu.Wait() // reports the signal
		m.qemu = nil
	}
}

// awaitBoot waits until the machine runs commands, and checks that it has its own time.
func (m *machine) awaitBoot() {
	m.t.Helper()
	await(m.t, "the boot of "+m.name, func() error {
		_, err := m.try("true", "")
		return err
	})

	before := time.Now()
	seconds, err := strconv.ParseInt(m.run("date +%s"), 10, 64)
	if err != nil {
		m.t.Fatal(err)
	}
	withoutOffset := time.Unix(seconds, 0).Add(-m.clockOffset)
	if withoutOffset.Before(before.Add(-clockStep/2)) || withoutOffset.After(time.Now().Add(clockStep/2)) {
		m.t.Fatalf("the clock of %s shows %v at %v, want an offset of %v", m, time.Unix(seconds, 0), before, m.clockOffset)
	}
}

// run runs a script in bash, as a user who may use sudo. The script must succeed. It returns the
// output and the errors, without the last newline.
func (m *machine) run(script string) string {
	m.t.Helper()
	return m.feed(script, "")
}

// feed is run for a script that reads input.
func (m *machine) feed(script, input string) string {
	m.t.Helper()
	out, err := m.try(script, input)
	if err != nil {
		m.t.Fatal(err)
	}
	return out
}

// write replaces a file as root, and creates its directory.
func (m *machine) write(path, content string) {
	m.t.Helper()
	m.feed(fmt.Sprintf("sudo mkdir -p %s; sudo tee %s >/dev/null", filepath.Dir(path), path), content)
}

// property returns a property of a systemd unit.
func (m *machine) property(unit, name string) string {
	m.t.Helper()
	return m.run(fmt.Sprintf("systemctl show %s --value --property %s", unit, name))
}

// try sends a script and its input to the shell that build-image has installed. It also returns the
// output of a script that fails.
func (m *machine) try(script, input string) (string, error) {
	conn, err := net.DialTimeout("tcp", m.address()+":2222", time.Minute)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}

	if _, err := io.WriteString(conn, script+"\x00"+input); err != nil {
		return "", fmt.Errorf("on %s: %s: %w", m.name, script, err)
	}
	if err := conn.(*net.TCPConn).CloseWrite(); err != nil {
		return "", err
	}

	response, err := io.ReadAll(conn)
	if err != nil {
		return "", fmt.Errorf("on %s: %s: %w\n%s", m.name, script, err, response)
	}
	out, status, _ := strings.Cut(string(response), "\x00")
	if status != "0" {
		return out, fmt.Errorf("on %s: %s: exit status %q\n%s", m.name, script, status, out)
	}
	return strings.TrimSuffix(out, "\n"), nil
}
