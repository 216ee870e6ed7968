package keycloak

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
)

const version = "26.7.3"

//go:embed pom.xml
var pom []byte

// install returns the directory of the unpacked server. The first call on a machine fetches the
// server with Maven, and keeps it beside the tools of test/install-tools.
func install(ctx context.Context) (dir string, err error) {
	home, err := os.UserHomeDir()
	if err != nil {
		return "", err
	}
	tools := filepath.Join(cmp.Or(os.Getenv("XDG_DATA_HOME"), filepath.Join(home, ".local", "share")), "oncemq-tools")
	dir = filepath.Join(tools, "keycloak-"+version)
	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	if err := os.MkdirAll(tools, 0o755); err != nil {
		return "", err
	}
	work, err := os.MkdirTemp(tools, "unpack-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()

	file := filepath.Join(work, "pom.xml")
	if err := os.WriteFile(file, pom, 0o644); err != nil {
		return "", err
	}
	if err := apachekafka.DownloadJars(ctx, file, work, "-Dkeycloak.version="+version); err != nil {
		return "", err
	}
	archive := filepath.Join(work, "keycloak-quarkus-dist-"+version+".tar.gz")
	if out, err := exec.CommandContext(ctx, "tar", "-xzof", archive, "-C", work).CombinedOutput(); err != nil {
		return "", fmt.Errorf("unpack: %w\n%s", err, out)
	}

	// Another test process may have been faster.
	if err := os.Rename(filepath.Join(work, filepath.Base(dir)), dir); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return dir, nil
}
