package brokerproc

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
)

// The commits of the releases that introduced the cluster versions 1 to 5.
const (
	FirstRelease  = "c1ec665"
	SecondRelease = "0639203d"
	ThirdRelease  = "f537ab2f"
	FourthRelease = "3b026cec"
	FifthRelease  = "b618ffbf"
)

// BuildFirstRelease compiles FirstRelease in dir, an absolute path, and returns the binary's path.
// The working directory must be inside a clone that has the release's commit.
func BuildFirstRelease(ctx context.Context, dir string) (string, error) {
	return BuildCommit(ctx, FirstRelease, dir)
}

// BuildCommit is BuildFirstRelease for any commit. It also builds the given packages of that commit
// into dir.
func BuildCommit(ctx context.Context, commit, dir string, packages ...string) (string, error) {
	const script = `set -eo pipefail; mkdir -p "$2"; git -C "$(git rev-parse --show-toplevel)" archive "$1" | tar -x -C "$2"
		cd "$2"; go build -o . ./cmd/oncemq "${@:3}"`
	args := append([]string{"-c", script, "build", commit, dir}, packages...)
	if out, err := exec.CommandContext(ctx, "bash", args...).CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", commit, err, out)
	}
	return filepath.Join(dir, "oncemq"), nil
}
