//go:build soak

package packaging_test

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// releaseHost is a temporary root directory on which systemd seems to run. Its systemctl only
// records the calls.
type releaseHost struct{ root string }

func newReleaseHost(t *testing.T) releaseHost {
	t.Helper()
	h := releaseHost{t.TempDir()}
	releaseRun(t, "mkdir", "-p", h.root+"/run/systemd/system", h.root+"/var/lib/dpkg", h.root+"/etc")
	releaseWrite(t, h.root+"/fake/systemctl", "#!/bin/sh\necho \"$*\" >>"+h.root+"/fake/calls\n")
	return h
}

// run runs a package manager or script, and checks which calls of systemctl it made, apart from
// queries.
func (h releaseHost) run(t *testing.T, wantCalls string, command ...string) string {
	t.Helper()
	releaseWrite(t, h.root+"/fake/calls", "")
	cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
	cmd.Env = []string{"PATH=" + h.root + "/fake:/usr/sbin:/usr/bin:/sbin:/bin", "DPKG_ROOT=" + h.root}
	out := releaseOutput(t, cmd)
	calls := regexp.MustCompile(`(?m)^is-active.*\n`).ReplaceAllString(ostest.ReadText(t, h.root+"/fake/calls"), "")
	if calls != wantCalls {
		t.Errorf("%q called systemctl with %q, want %q", command, calls, wantCalls)
	}
	return out
}

func (h releaseHost) dpkg(t *testing.T, wantCalls string, args ...string) string {
	t.Helper()
	return h.run(t, wantCalls, append([]string{"dpkg", "--root", h.root, "--log", os.DevNull,
		"--force-script-chrootless", "--force-confold"}, args...)...)
}

const (
	unitReload  = "daemon-reload\n"
	unitDisable = "disable --now oncemq.service oncemq-mirror.service oncemq-outbox.service\n"
)

// releaseNextDeb returns a copy of a deb with a higher version and another configuration file.
func releaseNextDeb(t *testing.T, deb string) string {
	t.Helper()
	dir := t.TempDir() + "/next"
	releaseRun(t, "dpkg-deb", "--raw-extract", deb, dir)
	releaseRun(t, "sed", "-i", "s/^Version: .*/&+1/", dir+"/DEBIAN/control")
	releaseRun(t, "sed", "-i", "1i # changed", dir+"/etc/oncemq.toml")
	releaseRun(t, "dpkg-deb", "-Znone", "--build", dir, dir+".deb")
	return dir + ".deb"
}

// A node that FirstRelease ran from its own unit moves to the deb, and keeps its records through an
// upgrade, a removal and a purge.
func TestReleaseDebKeepsConfigAndData(t *testing.T) {
	h, deb := newReleaseHost(t), releaseFile(t, "_"+runtime.GOARCH+".deb")
	binary, config, unit := h.root+"/usr/bin/oncemq", h.root+"/etc/oncemq.toml", h.root+"/usr/lib/systemd/system/oncemq.service"
	const operatorConfig = "listen = \"0.0.0.0:9092\"\n[broker]\n" // the keys of that release's file
	releaseWrite(t, config, operatorConfig)
	old, err := brokerproc.BuildFirstRelease(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	broker := releaseServe(t, []string{old, "serve", "--config", config, "--data", h.root + "/var/lib/oncemq"})
	broker.roundTrip(t, old, "0.1.0")
	broker.stop(t)

	releaseWrite(t, h.root+"/etc/systemd/system/oncemq.service", "")
	releaseContains(t, "the output of dpkg", h.dpkg(t, unitReload, "--install", deb), "/etc/systemd/system/oncemq.service overrides")
	releaseContains(t, "/etc/passwd", ostest.ReadText(t, h.root+"/etc/passwd"), "oncemq:", "oncemq-mirror:", "oncemq-outbox:")
	broker = releaseServe(t, unitCommand(t, h.root, unit))
	broker.roundTrip(t, binary, "installed", "0.1.0")
	broker.checkConsole(t)

	out := h.dpkg(t, unitReload+unitReload, "--install", releaseNextDeb(t, deb))
	releaseContains(t, "the output of dpkg", out, "still runs the previous binary")
	broker.roundTrip(t, binary, "upgraded", "0.1.0", "installed")
	broker.stop(t)

	h.dpkg(t, unitDisable+unitReload, "--remove", "oncemq")
	if _, err := os.Stat(binary); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after the removal: Stat(%s) = %v, want ErrNotExist", binary, err)
	}
	if got := ostest.ReadText(t, config); got != operatorConfig {
		t.Errorf("after the removal: configuration = %q, want %q", got, operatorConfig)
	}

	h.dpkg(t, unitReload, "--purge", "oncemq")
	h.dpkg(t, unitReload, "--install", deb)
	broker = releaseServe(t, unitCommand(t, h.root, unit))
	broker.roundTrip(t, binary, "reinstalled", "0.1.0", "installed", "upgraded")
	broker.stop(t)
}

func TestReleaseDebContents(t *testing.T) {
	for _, arch := range releaseArchitectures {
		deb, root := releaseFile(t, "_"+arch+".deb"), t.TempDir()
		releaseContains(t, deb, releaseRun(t, "dpkg-deb", "--field", deb), "Architecture: "+arch+"\n")
		releaseRun(t, "dpkg-deb", "--extract", deb, root)
		share := root + "/usr/share/"
		releaseCheckBinary(t, root+"/usr/bin/oncemq", share+"doc/oncemq/THIRD_PARTY_LICENSES", "linux", arch)
		releaseContains(t, "copyright", ostest.ReadText(t, share+"doc/oncemq/copyright"), "Apache License")
		if arch != runtime.GOARCH {
			continue
		}
		releaseCheckCompletions(t, root+"/usr/bin", share+"bash-completion/completions/oncemq",
			share+"zsh/vendor-completions/_oncemq", share+"fish/vendor_completions.d/oncemq.fish")

		// An unknown directive is only a warning, so any output is a failure.
		for _, name := range []string{"oncemq.service", "oncemq-mirror.service", "oncemq-outbox.service"} {
			unit := root + "/usr/lib/systemd/system/" + name
			releaseRun(t, "sed", "-i", "s|^ExecStart=|&"+root+"|", unit)
			if out, err := exec.CommandContext(t.Context(), "systemd-analyze", "verify", unit).CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("systemd-analyze verify %s: %v\n%s", name, err, out)
			}
		}
	}
}

// rpm runs scripts only under chroot, where there is no shell. So the test runs them itself, with the
// arguments and in the order of rpm.
func TestReleaseRPM(t *testing.T) {
	for arch, rpmArch := range map[string]string{"amd64": "x86_64", "arm64": "aarch64"} {
		h, file := newReleaseHost(t), releaseFile(t, "_"+arch+".rpm")
		rpm := func(args ...string) string {
			return releaseRun(t, "rpm", append([]string{"--root", h.root, "--dbpath", "/var/lib/rpm"}, args...)...)
		}
		script := func(tag, installed, wantCalls string) {
			h.run(t, wantCalls, "sh", "-c", rpm("-qp", "--qf", "%{"+tag+"}", file), tag, installed)
		}
		releaseContains(t, file, rpm("-qp", "--qf", "%{ARCH}\n[%{FILENAMES} %{FILEFLAGS:fflags}\n]", file),
			rpmArch+"\n", "/etc/oncemq.toml cn\n", "/usr/share/licenses/oncemq/LICENSE l\n",
			"/usr/share/bash-completion/completions/oncemq ", "/usr/share/zsh/site-functions/_oncemq ",
			"/usr/share/fish/vendor_completions.d/oncemq.fish ")

		rpm("--install", "--noscripts", "--nodeps", "--ignorearch", file)
		script("POSTIN", "1", unitReload)
		binary := unitCommand(t, h.root, h.root+"/usr/lib/systemd/system/oncemq.service")[0]
		releaseCheckBinary(t, binary, h.root+"/usr/share/licenses/oncemq/THIRD_PARTY_LICENSES", "linux", arch)
		config, data := h.root+"/etc/oncemq.toml", h.root+"/var/lib/oncemq/file"
		releaseWrite(t, config, "# edited")
		releaseWrite(t, data, "records")

		rpm("--upgrade", "--replacepkgs", "--noscripts", "--nodeps", "--ignorearch", file)
		script("POSTIN", "2", unitReload)
		script("PREUN", "1", "")
		script("POSTUN", "1", unitReload)
		releaseContains(t, config, ostest.ReadText(t, config), "# edited")

		script("PREUN", "0", unitDisable)
		rpm("--erase", "--noscripts", "oncemq")
		script("POSTUN", "0", unitReload)
		if got := ostest.ReadText(t, config+".rpmsave") + "," + ostest.ReadText(t, data); got != "# edited,records" {
			t.Errorf("after the removal: configuration and data = %q", got)
		}
	}
}
