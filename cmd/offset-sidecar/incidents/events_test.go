package incidents

import (
	"slices"
	"time"

	"github.com/offset-sidecar/offset-sidecar/cmd/offset-sidecar/sidecartest"
	"github.com/offset-sidecar/offset-sidecar/internal/memnet"
)

// event is something that happens to a world. It returns once its fault has ended.
type event struct {
	name   string
	happen func(*world)
}

var (
	restart   = event{"the consumers in a pod restart", (*world).restartConsumers}
	crash     = event{"a consumer is killed and restarts", (*world).crashConsumer}
	freeze    = event{"a consumer freezes for longer than its session", (*world).freezeConsumer}
	hang      = event{"the application hangs for a minute", (*world).hangApplication}
	replace   = event{"the consumers are replaced one by one", (*world).replaceConsumers}
	slowness  = event{"the broker is slow", (*world).slowBroker}
	retention = event{"old records expire", (*world).expireRecords}
	migration = event{"the groups are handed over to Kafka, and adopted again", (*world).migrate}
	podCrash  = event{"the active pod crashes and restarts", (*world).crashActive}

	// These need three pods.
	split        = event{"the active sidecar loses its peers", (*world).cutActiveFromPeers}
	isolation    = event{"a pod loses the network", (*world).isolatePod}
	failover     = event{"the active sidecar crashes and restarts, while its consumers run on", (*world).failOver}
	rollout      = event{"rollout", (*world).rollOut}
	diskLoss     = event{"the active pod is lost with its disk", (*world).loseActive}
	majorityLoss = event{"two pods are lost with their disks", (*world).loseMajority}
)

// play runs an event, and waits until the cluster has got over it.
func (w *world) play(e event) {
	w.tell("%s", e.name)
	w.played = append(w.played, e.name)
	disturbance := &period{from: time.Now()}
	w.mu.Lock()
	w.disturbances = append(w.disturbances, disturbance)
	w.mu.Unlock()

	e.happen(w)
	w.AwaitHealthy()
	w.updateTerminals()

	w.mu.Lock()
	disturbance.until = time.Now()
	w.mu.Unlock()
	w.tell("that is over")

	if slices.ContainsFunc([]event{failover, split, rollout, diskLoss, podCrash}, func(other event) bool { return other.name == e.name }) {
		for _, app := range w.apps {
			for p := range app.topic.partitions {
				app.with(p, func(l *partitionLedger) { l.failedOverAt = disturbance.until })
			}
		}
	}
}

func (w *world) sleepUpTo(limit time.Duration) { time.Sleep(upTo(w.random, limit)) }

func (w *world) anyPod() *sidecartest.Pod { return oneOf(w.random, w.Pods...) }

// takeConsumers stops or kills the consumers in a pod, and returns a function that starts as many in a pod.
func (w *world) takeConsumers(pod *sidecartest.Pod, isCrash bool) (startIn func(*sidecartest.Pod)) {
	startIn = w.copyConsumers(pod)
	for _, app := range w.apps {
		for _, r := range app.replicasIn(pod) {
			if isCrash {
				app.killReplica(r)
			}
		}
		app.stopReplicas(app.replicasIn(pod)...)
	}
	return startIn
}

// copyConsumers returns a function that starts as many consumers in a pod as this one has now.
func (w *world) copyConsumers(pod *sidecartest.Pod) (startIn func(*sidecartest.Pod)) {
	var starts []func(*sidecartest.Pod)
	for _, app := range w.apps {
		for _, r := range app.replicasIn(pod) {
			starts = append(starts, func(other *sidecartest.Pod) { app.startRelease(other, r.release) })
		}
	}
	return func(other *sidecartest.Pod) {
		for _, start := range starts {
			start(other)
		}
	}
}

func (w *world) restartConsumers() {
	pod := oneOf(w.random, w.apps[0].replicas...).pod
	startIn := w.takeConsumers(pod, false)
	w.sleepUpTo(10 * time.Second)
	startIn(pod)
}

func (w *world) crashConsumer() {
	app := w.apps[0]
	r := oneOf(w.random, app.replicas...)
	app.killReplica(r)
	w.sleepUpTo(time.Minute)
	app.startRelease(r.pod, r.release)
}

func (w *world) freezeConsumer() {
	d := sessionTimeout + upTo(w.random, time.Minute)
	oneOf(w.random, w.apps[0].replicas...).current.Load().freeze(d)
	time.Sleep(d)
}

func (w *world) hangApplication() {
	for _, r := range w.apps[0].replicas {
		r.current.Load().hang(time.Minute)
	}
	time.Sleep(time.Minute)
}

func (w *world) replaceConsumers() {
	app := w.apps[0]
	for _, old := range slices.Clone(app.replicas) {
		app.startRelease(old.pod, old.release)
		w.sleepUpTo(40 * time.Second)
		app.stopReplicas(old)
		w.sleepUpTo(20 * time.Second)
	}
}

func (w *world) slowBroker() {
	delay := upTo(w.random, 2*time.Second)
	for _, pod := range w.Pods {
		w.Network.SetLink(w.KafkaHost, pod.Host, memnet.Link{Delay: delay})
	}
	w.sleepUpTo(time.Minute)
	w.Network.Heal()
}

func (w *world) expireRecords() {
	t := w.apps[0].topic
	for p := range t.partitions {
		t.expire(p, t.end(p)*w.random.Int64N(60)/100)
	}
}

// migrate fails as a user's commands would if the group is paused, for example.
func (w *world) migrate() {
	o := w.newOperator("the platform team", w.apps[0])
	handover := o.change("handover", o.app.group, "--execute")
	w.mu.Lock()
	if handover.code == 0 {
		w.handovers = append(w.handovers, time.Now())
	}
	w.mu.Unlock()

	w.sleepUpTo(2 * time.Minute)
	o.change("adopt", o.app.group, "--execute")
}

func (w *world) cutActiveFromPeers() {
	old := w.Active()
	w.Split(old, w.Except(old)...)
	time.Sleep(10 * time.Second)
	if w.Active() == old {
		w.t.Errorf("%s is still active 10s after it lost its peers, want a failover", old.Name)
	}
	w.sleepUpTo(time.Minute)
	w.Network.Heal()
}

func (w *world) isolatePod() {
	w.Network.Isolate(w.anyPod().Host)
	w.sleepUpTo(time.Minute)
	w.Network.Heal()
}

func (w *world) failOver() {
	for _, r := range w.apps[0].replicasIn(w.Active()) {
		c := r.current.Load()
		c.mu.Lock()
		for _, at := range c.cursors {
			at.noteLostGate()
		}
		c.mu.Unlock()
	}

	w.updateTerminals(w.Active())
	w.FailOver()
}

// rollOut replaces each pod as a Deployment does: the new one first, and then the old one's consumers and sidecar.
func (w *world) rollOut() {
	for _, old := range slices.Clone(w.Pods) {
		w.copyConsumers(old)(w.AddPod())
		w.AwaitHealthy()
		w.sleepUpTo(15 * time.Second)

		w.updateTerminals(old)
		old.Output("handover")
		w.takeConsumers(old, false)
		old.Stop()
		old.Delete()
	}
}

func (w *world) crashActive() {
	pod := w.Active()
	startIn := w.kill(pod)[0]
	w.sleepUpTo(time.Minute)
	pod.Start()
	startIn(pod)
}

func (w *world) loseActive() { w.lose(w.Active()) }

func (w *world) loseMajority() { w.lose(w.Except(w.anyPod())...) }

func (w *world) lose(pods ...*sidecartest.Pod) {
	starts := w.kill(pods...)
	w.sleepUpTo(time.Minute)
	for i, pod := range pods {
		pod.Delete()
		starts[i](w.AddPod())
	}
}

// kill makes pods crash at the same instant, with their consumers. It returns what takeConsumers does for each.
func (w *world) kill(pods ...*sidecartest.Pod) (starts []func(*sidecartest.Pod)) {
	w.updateTerminals(pods...)
	w.Kill(pods...)
	for _, pod := range pods {
		starts = append(starts, w.takeConsumers(pod, true))
	}
	return starts
}
