//go:build integration

package security

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

func TestMappingsAreKafkas(t *testing.T) {
	lib, err := apachekafka.Download(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	java := exec.CommandContext(t.Context(), "java", "-cp", filepath.Join(lib, "*"), "testdata/Mapper.java")
	java.Env, java.Stderr = append(os.Environ(), "LC_ALL=C.UTF-8"), t.Output()
	var want string
	for _, c := range mappings {
		java.Args, want = append(java.Args, c.rules, c.subject), want+c.want+"\n"
	}
	if got, err := java.Output(); err != nil || string(got) != want {
		t.Errorf("Kafka printed, with error %v:\n%s\nwant:\n%s", err, got, want)
	}
}
