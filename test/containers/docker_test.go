//go:build containers && linux

package containers_test

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
	"github.com/oncemq/oncemq/internal/testutil/waittest"
)

const (
	repository = "../.."
	// dockerClient comes with the daemon's package. Another client on PATH may lack BuildKit.
	dockerClient = "/usr/bin/docker"
	// image is built from the Containerfile.
	image = "oncemq"
)

// hostBinary is the image's binary, for clients outside the containers. needImage builds it.
var hostBinary = workDir + "/oncemq"

// try runs a program in the repository's root, and returns its output without the final newline.
// An error includes what the program wrote to stderr.
func try(stdin, program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Stdin, cmd.Stderr, cmd.WaitDelay = repository, strings.NewReader(stdin), &stderr, time.Minute
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w\n%s%s", program, strings.Join(args, " "), err, out, &stderr)
	}
	return strings.TrimSuffix(string(out), "\n"), err
}

// run is try for a program that must succeed.
func run(t *testing.T, stdin, program string, args ...string) string {
	t.Helper()
	out, err := try(stdin, program, args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func docker(t *testing.T, args ...string) string {
	t.Helper()
	return run(t, "", dockerClient, args...)
}

// await polls a check until it returns nil.
var await = waittest.Poller{Interval: 250 * time.Millisecond, Timeout: 2 * time.Minute}.Await

var (
	buildOnce sync.Once
	built     bool
)

// needImage waits for the daemon, and builds the image once.
func needImage(t *testing.T) {
	t.Helper()
	buildOnce.Do(func() {
		if _, err := brokerproc.Build(t.Context(), workDir); err != nil {
			t.Fatal(err)
		}
		await(t, "start of the daemon", func() error {
			if _, err := try("", dockerClient, "version"); err != nil {
				return fmt.Errorf("%w\n%s", err, ostest.ReadText(t, workDir+"/dockerd.log"))
			}
			return nil
		})
		base := regexp.MustCompile(`ARG GO_IMAGE=(.*)`).FindStringSubmatch(ostest.ReadText(t, repository+"/packaging/Containerfile"))[1]
		run(t, ostest.ReadText(t, "testdata/base-image.sh"), "bash", "-s", hostBinary, workDir+"/base")
		docker(t, "import", workDir+"/base.tar", base)
		docker(t, "build", "-t", image, "-f", "packaging/Containerfile", ".")
		built = true
	})
	if !built {
		t.Fatal("the image could not be built")
	}
}

// container is the ID or name of a container.
type container string

// start runs `docker run --detach` with args, which include the image. The container is removed at
// the end of the test, and its log is shown on a failure.
func start(t *testing.T, args ...string) container {
	t.Helper()
	needImage(t)
	c := container(docker(t, append([]string{"run", "--detach", "--pull=never"}, args...)...))
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("container %q: %s\n%s", args, c.inspect(t, "json .State"), c.log(t))
		}
		docker(t, "rm", "--force", "--volumes", string(c))
	})
	return c
}

// inspect returns a field of the container, such as ".State.OOMKilled".
func (c container) inspect(t *testing.T, field string) string {
	t.Helper()
	return docker(t, "inspect", "--format", "{{"+field+"}}", string(c))
}

func (c container) log(t *testing.T) string {
	t.Helper()
	return run(t, "", "sh", "-c", dockerClient+" logs "+string(c)+" 2>&1")
}

// exec runs a command of oncemq in the container.
func (c container) exec(stdin string, args ...string) (string, error) {
	return try(stdin, dockerClient, append([]string{"exec", "-i", string(c), "/oncemq"}, args...)...)
}

// awaitReady waits until the broker in the container serves clients.
func (c container) awaitReady(t *testing.T) {
	t.Helper()
	c.awaitHealth(t, "healthy")
}

func (c container) awaitHealth(t *testing.T, want string) {
	t.Helper()
	await(t, "health check", func() error { return contains(c.inspect(t, "json .State.Health"), `"Status":"`+want) })
}

func contains(text, want string) error {
	if !strings.Contains(text, want) {
		return fmt.Errorf("%q is missing in:\n%s", want, text)
	}
	return nil
}
