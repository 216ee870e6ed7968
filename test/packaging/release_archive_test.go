//go:build soak

package packaging_test

import (
	"debug/buildinfo"
	"debug/elf"
	"debug/macho"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

var releaseArchitectures = []string{"amd64", "arm64"}

// releaseCheckBinary checks a binary's machine type, that it is static on Linux, and that a file of
// third-party licenses covers all that it contains.
func releaseCheckBinary(t *testing.T, binary, licenses, system, arch string) {
	t.Helper()
	if system == "darwin" {
		file, err := macho.Open(binary)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if want := map[string]macho.Cpu{"amd64": macho.CpuAmd64, "arm64": macho.CpuArm64}[arch]; file.Cpu != want {
			t.Errorf("%s is for %v, want %v", binary, file.Cpu, want)
		}
	} else {
		file, err := elf.Open(binary)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if want := map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64}[arch]; file.Machine != want {
			t.Errorf("%s is for %v, want %v", binary, file.Machine, want)
		}
		if file.Section(".interp") != nil {
			t.Errorf("%s is linked dynamically", binary)
		}
	}
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		t.Fatal(err)
	}
	titles := []string{"\nGo: LICENSE", "\nuplot-"}
	for _, module := range info.Deps {
		titles = append(titles, "\n"+module.Path+" "+module.Version+": LICENSE")
	}
	releaseContains(t, licenses, ostest.ReadText(t, licenses), titles...)
}

// releaseUnpack unpacks an archive outside the checkout, and returns its only directory.
func releaseUnpack(t *testing.T, system, arch string) string {
	t.Helper()
	archive, dir := releaseFile(t, "_"+system+"_"+arch+".tar.gz"), t.TempDir()
	releaseRun(t, "tar", "-xzf", archive, "-C", dir)
	return filepath.Join(dir, strings.TrimSuffix(filepath.Base(archive), ".tar.gz"))
}

// releaseCheckCompletions loads each shell's completion file, for the oncemq in the directory bin.
func releaseCheckCompletions(t *testing.T, bin, bash, zsh, fish string) {
	t.Helper()
	for _, c := range []struct{ shell, script, want string }{
		{"bash", `source ` + bash + `; complete -p oncemq`, "__start_oncemq"},
		{"zsh", `autoload compinit; compinit -u -D; source ` + zsh + `; print $_comps[oncemq]`, "_oncemq"},
		{"fish", `source ` + fish + `; complete -C "oncemq prod"`, "produce"},
	} {
		cmd := exec.CommandContext(t.Context(), c.shell, "-c", c.script)
		cmd.Env = []string{"PATH=" + bin + ":/usr/bin:/bin", "HOME=" + t.TempDir()}
		releaseContains(t, "the completion of "+c.shell, releaseOutput(t, cmd), c.want)
	}
}

func TestReleaseChecksumsCoverAllFiles(t *testing.T) {
	cmd := exec.CommandContext(t.Context(), "sha256sum", "--check", "--strict", "SHA256SUMS")
	cmd.Dir = "../../dist"
	out := releaseOutput(t, cmd)
	for _, arch := range releaseArchitectures {
		releaseContains(t, "the output of sha256sum", out, "_darwin_"+arch+".tar.gz: OK",
			"_linux_"+arch+".tar.gz: OK", "_linux_"+arch+".deb: OK", "_linux_"+arch+".rpm: OK")
	}
}

func TestReleaseArchivesMatchTheirPlatforms(t *testing.T) {
	for _, system := range []string{"linux", "darwin"} {
		for _, arch := range releaseArchitectures {
			dir := releaseUnpack(t, system, arch)
			releaseCheckBinary(t, dir+"/oncemq", dir+"/THIRD_PARTY_LICENSES", system, arch)
			releaseContains(t, "LICENSE", ostest.ReadText(t, dir+"/LICENSE"), "Apache License")
		}
	}
}

// Installs the archive as docs/deploy.md says, below a temporary root.
func TestReleaseArchiveServes(t *testing.T) {
	dir, root := releaseUnpack(t, "linux", runtime.GOARCH), t.TempDir()
	binary := root + "/usr/local/bin/oncemq"
	releaseRun(t, "install", "-D", dir+"/oncemq", binary)
	releaseRun(t, "install", "-D", dir+"/oncemq.toml", root+"/etc/oncemq.toml")
	releaseRun(t, "install", "-D", dir+"/systemd/oncemq.sysusers", root+"/etc/sysusers.d/oncemq.conf")

	version := strings.Split(filepath.Base(dir), "_")[1]
	commit := strings.TrimSpace(releaseRun(t, "git", "rev-parse", "HEAD"))
	releaseContains(t, "the version", releaseRun(t, binary, "version"), "oncemq v"+version+" ("+commit)
	completion := dir + "/completions/oncemq."
	releaseCheckCompletions(t, dir, completion+"bash", completion+"zsh", completion+"fish")

	command := unitCommand(t, root, dir+"/systemd/oncemq.service")
	releaseContains(t, "the packaged configuration", releaseRun(t, binary, append(command[1:], "--check-config")...),
		"\nlisten = '127.0.0.1:", "\nhttp = '127.0.0.1:", "data = '"+root+"/var/lib/oncemq'")
	broker := releaseServe(t, command)
	broker.roundTrip(t, binary, "first")
	broker.checkConsole(t)
	broker.stop(t)
}
