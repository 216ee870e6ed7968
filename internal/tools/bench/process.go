package bench

import "time"

// Sample is the CPU time that a process has used so far, and its current resident memory.
type Sample struct {
	CPU      time.Duration // user and system
	RSSBytes int64
}

// meter follows a process through the window.
type meter struct {
	pid         int // 0: this process
	first, last Sample
	peak        int64
	started     bool
	err         error // ends the sampling, because the PID may be reused
}

func (m *meter) sample() {
	if m.err != nil {
		return
	}
	var s Sample
	if m.pid == 0 {
		s, m.err = sampleSelf()
	} else {
		s, m.err = SampleProcess(m.pid)
	}
	if m.err != nil {
		return
	}
	if !m.started {
		m.first, m.started = s, true
	}
	m.last, m.peak = s, max(m.peak, s.RSSBytes)
}

// sumUsage returns what the processes used together, for the work that they did in the window.
func sumUsage(window time.Duration, work *Stream, meters ...*meter) Usage {
	var u Usage
	for _, m := range meters {
		u.CPUSeconds += (m.last.CPU - m.first.CPU).Seconds()
		u.PeakRSSBytes += m.peak
	}
	u.CPUPercent = ratio(100*u.CPUSeconds, window.Seconds())
	u.CPUMicrosPerRecord = ratio(1e6*u.CPUSeconds, float64(work.Records))
	u.CPUSecondsPerGiB = ratio(u.CPUSeconds, float64(work.Bytes)/(1<<30))
	return u
}
