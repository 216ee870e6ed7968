package backupcmd

import (
	"os"
	"runtime"
)

// heapBallastBytes is the size of an allocation that is never touched. A copy allocates every byte
// that it reads, so with its few live megabytes it would collect garbage after every few reads.
const heapBallastBytes = 32 << 20

// spareCPUs leaves CPU time to a broker on the same machine, until the returned function is called.
// Unless GOMAXPROCS is set, the process uses half of the CPUs.
func spareCPUs() (end func()) {
	ballast := make([]byte, heapBallastBytes)
	all := runtime.GOMAXPROCS(0)
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS((all + 1) / 2)
	}

	return func() {
		runtime.GOMAXPROCS(all)
		runtime.KeepAlive(ballast)
	}
}
