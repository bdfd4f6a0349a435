package manifest

import (
	"errors"
	"fmt"
	"strings"
)

// guess records something that the input does not show, and that would send the application to another Kafka cluster
// if it were wrong.
func (w *workload) guess(format string, args ...any) {
	w.guesses = append(w.guesses, strings.TrimSuffix(fmt.Sprintf(format, args...), "\n"))
}

// guessIfRewired is guess for a change that only --rewire makes. Without that flag, it is a warning.
func (w *workload) guessIfRewired(format string, args ...any) {
	if w.rewires {
		w.guess(format, args...)
	} else {
		w.warn(format, args...)
	}
}

// checkGuesses returns an error if there is a guess, unless the user vouches for it with --assume-upstream.
func (w *workload) checkGuesses(isAssumed bool) error {
	if len(w.guesses) == 0 {
		return nil
	}
	guesses := strings.Join(w.guesses, "\n")
	if isAssumed {
		w.note("Accepted with --assume-upstream: %s", guesses)
		return nil
	}
	return fmt.Errorf("%s could end up at another Kafka cluster: %s\n"+
		"If you have checked that the sidecar's cluster is the right one everywhere, run:\n  %s",
		w, guesses, w.command.with("assume-upstream", "true"))
}

// checkLoginStaysInPod returns an error if clients outside the pod could use the sidecar's login, and --client-acls does
// not say what they may do.
func (w *workload) checkLoginStaysInPod(listensBeyondLoopback, setsClientACLs bool) error {
	if setsClientACLs || !w.Login.MayHaveCredentials {
		return nil
	}

	switch {
	case text(w.spec(), "hostNetwork") == "true":
		return fmt.Errorf("%s has hostNetwork, so anything on its node could use the sidecar's login: "+
			"remove hostNetwork, %s", w, clientACLsChoice)
	case listensBeyondLoopback:
		return errors.New("--listen is not on loopback, so other pods could use the sidecar's login: " +
			"listen on 127.0.0.1, " + clientACLsChoice)
	}
	return nil
}

const clientACLsChoice = "or make clients log in with --client-acls upstream, or accept that with --client-acls off"
