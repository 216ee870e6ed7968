//go:build integration

package e2e

import (
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// streams has a function for each kind of output whose reader the command can see.
var streams = map[string]func(*testing.T) (reader io.ReadCloser, writer *os.File){
	"pipe": func(t *testing.T) (io.ReadCloser, *os.File) {
		reader, writer, err := os.Pipe()
		if err != nil {
			t.Fatal(err)
		}
		return reader, writer
	},
	"socket pair": func(t *testing.T) (io.ReadCloser, *os.File) {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			t.Fatal(err)
		}
		return os.NewFile(uintptr(fds[0]), "reader"), os.NewFile(uintptr(fds[1]), "writer")
	},
	"TCP": func(t *testing.T) (io.ReadCloser, *os.File) {
		l := ostest.Listen(t)
		conn, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()

		writer, err := conn.(*net.TCPConn).File()
		if err != nil {
			t.Fatal(err)
		}
		reader, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		return reader, writer
	},
}

// Whenever the reader exits, the next run continues with a record that the reader has seen or with
// the first that it has not.
func TestGroupCommitsOnlyWhatWasReadFromAnyStream(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data", Set: quickGroups})
	const total = 2000 // they fit the buffer of every stream
	topic, all := createTopic(t, b, 1), numbered("", 0, total)
	mustRun(t, b, all, "produce", topic)

	for kind, open := range streams {
		for _, read := range []int{10, 500, total} {
			group := freshName()
			reader, writer := open(t)
			var stderr strings.Builder
			cmd := exec.CommandContext(t.Context(), oncemq(t), "consume", topic, "-G", group, "-e", "-b", b.Addr())
			cmd.Stdout, cmd.Stderr = writer, &stderr
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			writer.Close()

			// The extra byte shows that more has been written.
			taken := make([]byte, min(len(numbered("", 0, read))+1, len(all)))
			if _, err := io.ReadFull(reader, taken); err != nil {
				t.Fatalf("%s: %v", kind, err)
			}
			reader.Close()
			err := cmd.Wait()

			if (err == nil) != (read == total) || err != nil && !strings.Contains(stderr.String(), "the reader closed") {
				t.Errorf("%s, %d read: error %v, stderr %q", kind, read, err, stderr.String())
			}
			rest := mustRun(t, b, "", "consume", topic, "-G", group, "-e")
			if resumed := total - strings.Count(rest, "\n"); resumed > read || read == total && resumed != total || !strings.HasSuffix(all, rest) {
				t.Errorf("%s: the group resumes at offset %d after %d records were read", kind, resumed, read)
			}
		}
	}
}
