//go:build containers && linux

package containers_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
)

// workDir holds the daemon's socket, data and log. It is set only inside the namespaces.
var workDir = os.Getenv("TEST_DOCKERD_DIR")

// namespaceScript is the first process in the namespaces, so the daemon and all containers end with
// it. It hides the sockets, settings and name servers of the machine, and runs its arguments. The
// daemon also gets its own /opt, where containerd creates directories.
const namespaceScript = `
ip link set lo up
mkdir -p "$DOCKER_CONFIG/cli-plugins"
ln -s "$(command -v docker-compose)" "$DOCKER_CONFIG/cli-plugins/"
echo nameserver 172.30.0.1 >"$TEST_DOCKERD_DIR/resolv.conf"
mount --bind "$TEST_DOCKERD_DIR/resolv.conf" /etc/resolv.conf
mount -t tmpfs tmpfs /run
[ ! -d /etc/docker ] || mount -t tmpfs tmpfs /etc/docker
unshare --mount sh -ec 'mount -t tmpfs tmpfs /opt; exec "$@"' sh \
	env -i PATH="$PATH" dockerd --host "$DOCKER_HOST" --data-root "$TEST_DOCKERD_DIR/data" \
	--bip 172.30.0.1/24 --dns 172.30.0.1 --exec-opt native.cgroupdriver=cgroupfs \
	--cgroup-parent "$TEST_DOCKERD_CGROUP" >"$TEST_DOCKERD_DIR/dockerd.log" 2>&1 &
"$@"
exit`

func TestMain(m *testing.M) {
	if workDir != "" {
		m.Run()
	} else if err := runInNamespaces(); err != nil {
		fmt.Fprintln(os.Stderr, "run the container tests, which need root:", err)
		os.Exit(1)
	}
}

// runInNamespaces runs this program again, beside a new Docker daemon.
func runInNamespaces() error {
	if out, err := exec.Command("go", "mod", "download").CombinedOutput(); err != nil {
		return fmt.Errorf("download modules: %w: %s", err, out)
	}
	dir, err := os.MkdirTemp("", "oncemq-containers")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}
	// The containers count toward the memory limits of the test. With cgroup v2 they can only be its
	// siblings, because a cgroup with processes cannot limit its children.
	parent := regexp.MustCompile(`(?m)^\d+:memory:(.*)|^0::(.*/)`).FindStringSubmatch(string(own))
	if parent == nil {
		return fmt.Errorf("no memory cgroup in %q", own)
	}
	cgroup := filepath.Join(parent[1]+parent[2], filepath.Base(dir))
	defer removeCgroup(cgroup, missingCgroups(filepath.Dir(cgroup)))
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // Ctrl-C ends the tests, but not the cleanup

	unshare := []string{"--net", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", namespaceScript, "sh"}
	cmd := exec.Command("unshare", append(unshare, os.Args...)...)
	cmd.Env = append(slices.DeleteFunc(os.Environ(), regexp.MustCompile(`(?i)^(DOCKER_|COMPOSE_|BUILDX_|ONCEMQ_|HELM_|KUBE|ETCD|\w+_PROXY=)`).MatchString),
		"TEST_DOCKERD_DIR="+dir, "TEST_DOCKERD_CGROUP="+cgroup, "TMPDIR="+dir, "CGO_ENABLED=0", "GOPROXY=off",
		"DOCKER_HOST=unix://"+dir+"/docker.sock", "DOCKER_CONFIG="+dir+"/client", "DOCKER_BUILDKIT=1")
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// missingCgroups returns the directories that Docker adds when it creates a cgroup in all hierarchies
// of cgroup v1, outermost first.
func missingCgroups(cgroup string) (dirs []string) {
	roots, _ := filepath.Glob("/sys/fs/cgroup/*")
	for _, root := range roots {
		for dir := filepath.Join(root, cgroup); dir != root; dir = filepath.Dir(dir) {
			if _, err := os.Stat(dir); os.IsNotExist(err) {
				dirs = append(dirs, dir)
			}
		}
	}
	slices.Reverse(dirs)
	return dirs
}

// removeCgroup removes an empty cgroup with its children from all hierarchies, and then parents.
func removeCgroup(cgroup string, parents []string) {
	roots, _ := filepath.Glob("/sys/fs/cgroup/*" + cgroup)
	dirs := slices.Clone(parents)
	for _, root := range append(roots, "/sys/fs/cgroup"+cgroup) {
		_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return nil
		})
	}
	for _, dir := range slices.Backward(dirs) {
		_ = os.Remove(dir)
	}
}
