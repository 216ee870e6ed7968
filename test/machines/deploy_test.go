//go:build soak && linux

package machines_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

const (
	// memoryLimitBytes is the MemoryMax= of the brokers' unit.
	memoryLimitBytes = 384 << 20

	// fewPartitions spares the emulated CPUs the elections of 50 partitions after each power cut.
	fewPartitions = "[broker]\noffsets.topic.num.partitions = 3\n"

	defaultDataDir = "/var/lib/oncemq"
	movedDataDir   = "/srv/oncemq"
)

// installPackage gives a new machine the hosts' names and its second disk, and installs the deb.
func installPackage(t *testing.T, m *machine, deb, version string) {
	t.Helper()
	m.write("/etc/hosts", hosts)
	m.run("echo /dev/vdb /srv ext4 defaults | sudo tee --append /etc/fstab; sudo mount /srv")
	m.feed("mkdir dist; cat >dist/"+filepath.Base(deb), readText(t, deb))

	wantContains(t, "the output of apt", m.run(manual(t, "deploy.md", "apt install")), "to start the service")
	if got := m.run("oncemq version"); got != version {
		t.Fatalf("version on %s = %q, want %q", m.name, got, version)
	}
	if state := m.property("oncemq", "ActiveState"); state != "inactive" {
		t.Fatalf("after the installation on %s the service is %s, want inactive", m.name, state)
	}
}

// createCluster follows "Secure three hosts", and also gives the service a memory limit.
func createCluster(t *testing.T, o *operator, machines []*machine) {
	t.Helper()
	o.run(manual(t, "security.md", "CN=oncemq-ca"))
	o.run(manual(t, "security.md", "admin.pw)\n   oncemq secret new"))
	secrets := o.run("tar -c ca.crt tls.crt tls.key cluster.key admin.pw")

	onEach(t, machines, func(t *testing.T, m *machine) {
		m.feed("tar -xm; cat >/dev/null", secrets)
		m.run(manual(t, "security.md", "-t /etc/oncemq"))
		config := manual(t, "security.md", `advertise = "a.example.com:9092"`)
		config = strings.ReplaceAll(config, `advertise = "a.`, `advertise = "`+m.name+".")
		m.write("/etc/oncemq.toml", config+fewPartitions)
		m.run(manual(t, "deploy.md", "--check-config"))

		m.run(fmt.Sprint("sudo systemctl set-property oncemq MemoryMax=", memoryLimitBytes))
		m.run(manual(t, "security.md", "systemctl enable"))
	})
	onEach(t, machines, checkBroker)

	out := o.run(manual(t, "security.md", "profile create prod"))
	wantContains(t, "the output of the manual's checks", out, "c.example.com:9092", "enforce", "\nok\n", " 401")
}

// checkRememberedID checks that the node has written the cluster's ID outside its data directory.
func checkRememberedID(t *testing.T, m *machine, id string) {
	t.Helper()
	wantContains(t, "the ID file of "+m.name, m.run("sudo cat /var/lib/oncemq-id/cluster-id"), id)
}

// moveData follows the steps that move the data of a node to another disk, which is at /srv.
func moveData(t *testing.T, m *machine) {
	t.Helper()
	m.run("sudo systemctl stop oncemq")
	m.run(manual(t, "deploy.md", "-m 700 /srv/oncemq"))
	m.run("sudo find /var/lib/oncemq/ -mindepth 1 -maxdepth 1 -exec mv -t /srv/oncemq {} +")
	m.run(manual(t, "deploy.md", "chown -R"))

	m.write("/etc/oncemq.toml", manual(t, "deploy.md", `data = "`)+"\n"+m.run("cat /etc/oncemq.toml")+"\n")
	m.write("/etc/systemd/system/oncemq.service.d/override.conf", manual(t, "deploy.md", "ReadWritePaths"))
	m.run("sudo systemctl daemon-reload; sudo systemctl start oncemq")
	m.dataDir = movedDataDir
}

// awaitService waits until systemd considers a unit started, which for the broker means ready.
func awaitService(t *testing.T, m *machine, unit string) {
	t.Helper()
	await(t, unit+" on "+m.name, func() error {
		out, err := m.try("systemctl is-active "+unit, "")
		if strings.HasPrefix(out, "failed") {
			t.Fatalf("%s has failed on %s, and systemd does not restart it", unit, m.name)
		}
		return err
	})
}

// checkBroker checks that the broker has started at its first attempt since the boot, and that it
// has found the unit's memory limit in cgroup v2.
func checkBroker(t *testing.T, m *machine) {
	t.Helper()
	awaitService(t, m, "oncemq")
	if restarts := m.property("oncemq", "NRestarts"); restarts != "0" {
		t.Fatalf("systemd has restarted the broker on %s %s times, want 0", m.name, restarts)
	}

	if kind := m.run("stat --file-system --format %T /sys/fs/cgroup"); kind != "cgroup2fs" {
		t.Fatalf("/sys/fs/cgroup on %s is %s, want cgroup2fs", m.name, kind)
	}
	await(t, "the memory limit in the log of "+m.name, func() error {
		_, err := m.try(fmt.Sprintf("journalctl --boot --unit oncemq --grep 'limit_bytes=%d$'", memoryLimitBytes), "")
		return err
	})
}

// killBroker checks that systemd restarts a broker that has crashed.
func killBroker(t *testing.T, m *machine) {
	t.Helper()
	m.run("sudo systemctl kill --signal=KILL oncemq")
	await(t, "the restart of the broker on "+m.name, func() error {
		_, err := m.try(`[[ $(systemctl show oncemq --value --property NRestarts) == 1 ]]`, "")
		return err
	})
	awaitService(t, m, "oncemq")
}

// removePackage checks that a reinstallation leaves the broker running, and that a purge stops all
// services and keeps the data, which must have no corruption.
func removePackage(t *testing.T, m *machine) {
	t.Helper()
	pid := m.property("oncemq", "MainPID")
	out := m.run("sudo apt install --reinstall --yes ./dist/*.deb")
	wantContains(t, "the output of apt", out, "still runs the previous binary")
	if after := m.property("oncemq", "MainPID"); after != pid {
		t.Fatalf("the reinstallation has changed the broker on %s from process %s to %s", m.name, pid, after)
	}

	m.run("cp /usr/bin/oncemq .; sudo apt purge --yes oncemq")
	if units := m.run("systemctl list-units --no-legend 'oncemq*'"); units != "" {
		t.Fatalf("after the purge, %s has running or failed units:\n%s", m.name, units)
	}
	wantContains(t, "the output of check-data", m.run("sudo ./oncemq check-data "+m.dataDir), "oncemq-verify-")
}
