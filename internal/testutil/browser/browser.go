// Package browser drives headless Chromium from tests, through chromedriver and the WebDriver
// protocol. chromedriver must be on PATH, and finds Chromium or Chrome by itself;
// test/install-tools installs them.
//
// The browser resolves no host name but localhost, so it reaches only servers on 127.0.0.1, and it
// accepts any certificate from them. Every method fails the test on an error, and must be called
// from the test's goroutine.
package browser

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"
	"testing"
	"time"
)

// timeout limits the start of the browser and each command. It only ends hangs, so it is generous.
const timeout = 90 * time.Second

// Browser is a Chromium process with one tab.
type Browser struct {
	t       testing.TB
	session string // URL of the WebDriver session
	// keyboard is set by UseKeyboard.
	keyboard bool
}

// Start starts a browser with an empty profile. The browser is killed when the test ends.
func Start(t testing.TB) *Browser {
	t.Helper()
	// The path of t.TempDir can be too long for the Unix socket that Chromium creates in TMPDIR.
	dir, err := os.MkdirTemp("", "browser-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Errorf("remove browser profile: %v", err)
		}
	})

	driver := startDriver(t, dir)
	capabilities := object{
		"goog:chromeOptions":  object{"args": chromiumFlags(filepath.Join(dir, "profile"))},
		"goog:loggingPrefs":   object{"browser": "WARNING", "performance": "INFO"},
		"acceptInsecureCerts": true,
		"timeouts":            object{"script": timeout.Milliseconds()},
	}
	var session struct{ SessionID string }
	request := object{"capabilities": object{"alwaysMatch": capabilities}}
	if err := call("POST", driver+"/session", request, &session); err != nil {
		t.Fatalf("start Chromium: %v", err)
	}
	b := &Browser{t: t, session: driver + "/session/" + session.SessionID}
	t.Cleanup(func() {
		if err := call("DELETE", b.session, object{}, nil); err != nil {
			t.Errorf("close Chromium: %v", err)
		}
	})
	return b
}

func chromiumFlags(profile string) []string {
	flags := []string{
		"--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync",
		"--disable-background-networking", "--disable-component-update", "--disable-dev-shm-usage",
		"--no-proxy-server", "--host-resolver-rules=MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
		"--hide-scrollbars", "--user-data-dir=" + profile,
	}
	if os.Geteuid() == 0 {
		flags = append(flags, "--no-sandbox") // Chromium's sandbox does not run as root
	}
	return flags
}

var driverStarted = regexp.MustCompile(`started successfully on port (\d+)`)

// startDriver starts chromedriver on a free loopback port and returns its URL. The driver and the
// browser keep all their files in dir.
func startDriver(t testing.TB, dir string) string {
	t.Helper()
	driver, err := exec.LookPath("chromedriver")
	if err != nil {
		t.Fatalf("%v: run test/install-tools", err)
	}
	// The shell, the driver and the browser form a process group. The shell kills it when its stdin
	// closes, so that nothing outlives a test process that crashes or is interrupted.
	// The driver needs one port number for IPv4 and IPv6, and exits if its pick is free in only one.
	const script = `{ "$0" --port=0 || "$0" --port=0; } & exec >&-; read -r _; kill -KILL 0`
	cmd := exec.Command("/bin/sh", "-c", script, driver)
	cmd.Env = append(os.Environ(), "TMPDIR="+dir, "XDG_CONFIG_HOME="+dir, "XDG_CACHE_HOME="+dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	kill := func() { _ = stdin.Close() }
	t.Cleanup(func() {
		kill()
		_ = cmd.Wait()
	})
	defer time.AfterFunc(timeout, kill).Stop()

	var output string
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		if port := driverStarted.FindStringSubmatch(lines.Text()); port != nil {
			go func() { _, _ = io.Copy(io.Discard, stdout) }()
			return "http://127.0.0.1:" + port[1]
		}
		output += fmt.Sprintln(lines.Text())
	}
	t.Fatalf("chromedriver did not start:\n%s", output)
	return ""
}
