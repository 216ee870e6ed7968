//go:build soak

package packaging_test

import (
	"encoding/json"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/ostest"
)

// imageStore runs buildah on a temporary image store. It contacts no registry.
type imageStore struct{ dir string }

func (s imageStore) buildah(t *testing.T, args ...string) string {
	t.Helper()
	store := []string{"--root", s.dir + "/root", "--runroot", s.dir + "/run", "--storage-driver", "vfs"}
	return strings.TrimSpace(releaseRun(t, "buildah", append(store, args...)...))
}

// addLocalGo creates the image local-go, which stands in for golang. It returns the arguments that
// mount this machine's programs and Go caches into it.
func (s imageStore) addLocalGo(t *testing.T) (volumes []string) {
	t.Helper()
	releaseRun(t, "go", "mod", "download")
	dirs := strings.Split(releaseRun(t, "go", "env", "GOROOT", "GOMODCACHE", "GOCACHE"), "\n")
	container := s.buildah(t, "from", "scratch")
	root := s.buildah(t, "mount", container)
	for _, name := range []string{"bin", "lib", "lib64"} {
		if err := os.Symlink("usr/"+name, root+"/"+name); err != nil {
			t.Fatal(err)
		}
	}
	releaseRun(t, "mkdir", root+"/tmp")
	const certificates = "/etc/ssl/certs/ca-certificates.crt"
	releaseWrite(t, root+certificates, ostest.ReadText(t, certificates))
	s.buildah(t, "config", "--env", "PATH=/goroot/bin:/usr/bin", "--env", "GOPROXY=off",
		"--env", "GOMODCACHE=/gomodcache", "--env", "GOCACHE=/gocache", container)
	s.buildah(t, "commit", container, "local-go")
	return []string{"-v", "/usr:/usr:ro", "-v", dirs[0] + ":/goroot:ro", "-v", dirs[1] + ":/gomodcache:ro", "-v", dirs[2] + ":/gocache"}
}

func TestImageHasBinaryOfItsPlatform(t *testing.T) {
	s := imageStore{t.TempDir()}
	build := slices.Concat([]string{"build", "--isolation", "chroot", "--pull-never", "-f", "../../packaging/Containerfile",
		"--build-arg", "GO_IMAGE=localhost/local-go", "--build-arg", "VERSION=v1.2.3", "--build-arg", "COMMIT=abc",
		"--build-arg", "BUILDPLATFORM=linux/" + runtime.GOARCH, // buildah 1.28 does not set it
	}, s.addLocalGo(t))
	for _, arch := range releaseArchitectures {
		name := "localhost/oncemq:" + arch
		s.buildah(t, slices.Concat(build, []string{"--platform", "linux/" + arch, "-t", name, "../.."})...)
		var image struct {
			OCIv1 struct {
				Architecture string
				Config       struct {
					User                 string
					Env, Entrypoint, Cmd []string
				}
			}
		}
		if err := json.Unmarshal([]byte(s.buildah(t, "inspect", "--type", "image", name)), &image); err != nil {
			t.Fatal(err)
		}
		config := image.OCIv1.Config
		if image.OCIv1.Architecture != arch || config.User != "65532:65532" {
			t.Errorf("%s = %+v, want %s and user 65532", name, image.OCIv1, arch)
		}
		root := s.buildah(t, "mount", s.buildah(t, "from", "--pull-never", "--arch", arch, name))
		releaseCheckBinary(t, root+"/oncemq", root+"/licenses/THIRD_PARTY_LICENSES", "linux", arch)
		releaseContains(t, "the CA file", ostest.ReadText(t, root+"/etc/ssl/certs/ca-certificates.crt"), "BEGIN CERTIFICATE")
		if arch != runtime.GOARCH {
			continue
		}
		releaseContains(t, "the version", releaseRun(t, root+"/oncemq", "version"), "oncemq v1.2.3 (abc)")
		const bootID = "/proc/sys/kernel/random/boot_id" // an engine would mount /proc
		releaseWrite(t, root+bootID, ostest.ReadText(t, bootID))
		broker := releaseServe(t, slices.Concat([]string{"chroot", "--userspec", config.User, root}, config.Entrypoint, config.Cmd), config.Env...)
		broker.roundTrip(t, root+"/oncemq", "first")
		broker.checkConsole(t)
		broker.stop(t)
		releaseContains(t, "/data", releaseRun(t, "ls", root+"/data"), "groups")
	}
}
