package main

const (
	sleepFile     = raftgroupDir + "sleep.go"
	schedulerFile = raftgroupDir + "sleep_scheduler.go"
)

// sleepBugs each remove one rule of the sleep of idle Raft groups.
var sleepBugs = []replicaBug{
	{"sleep: followers sleep on when their leader's node is gone", schedulerFile, []edit{
		{"return p == nil || !p.live || p.Process != r.basis.process", "return p == nil"},
	}, 300},
	{"sleep: a leader without a majority sleeps on", schedulerFile, []edit{
		{"return live > len(r.voters)/2", "return true"},
	}, 300},
	{"sleep: a silent follower stays in the ISR", schedulerFile, []edit{
		{"w.silentFor == lostTicks", "w.silentFor < 0"},
	}, 300},
	{"sleep: a node that returns hears nothing from the leaders", schedulerFile, []edit{
		{"returned && r.basis.missing", "returned && false"},
	}, 300},
	{"sleep: a full disk wakes no replica", schedulerFile, []edit{
		{"begun := conditions &^ s.conditions &^ Probation", "begun := Conditions(0)"},
	}, 300},
	{"sleep: a leader sends no heartbeats", schedulerFile, []edit{
		{"if beats || r.basis.leader", "if beats && false || r.basis.leader"},
	}, 400},
	{"sleep: a follower sleeps on without heartbeats", schedulerFile, []edit{
		{"s.ticks-r.since >= abandonedTicks", "false"},
	}, 400},
	{"sleep: a replica closes without waking the others", sleepFile, []edit{
		{"if c.conditions()&NotReady == 0 {", "if false {"},
	}, 300},
	{"sleep: a leader sleeps while a follower lacks entries", sleepFile, []edit{
		{"idle = idle && node.live && complete && (inSync || p.IsLearner)", "_ = complete"},
		{"case v.ID != on.self && !slices.Contains(s.accepted, v.ID):", "case false:"},
	}, 300},
}
