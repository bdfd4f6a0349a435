// Oracle sends the same scripted requests to Apache Kafka and to a sidecar, and compares the responses field by field.
// It starts both itself. README.md describes the flags and the script language.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/offset-sidecar/offset-sidecar/e2e/lab"
	"github.com/offset-sidecar/offset-sidecar/internal/testseed"
)

// kafkaVersion is the version that the sidecar is compared with, and that recorded/ comes from.
const kafkaVersion = "4.3.0"

var (
	runFlag      = flag.String("run", "", "run only the scripts whose name matches this regular expression")
	countFlag    = flag.Uint64("count", 500, "number of random scripts per protocol")
	classicSeed  = flag.Uint64("classic-seed", 3001, "first seed of the random scripts for the classic protocol")
	consumerSeed = flag.Uint64("consumer-seed", 1, "first seed of the random scripts for the consumer protocol")
	printFlag    = flag.Bool("print", false, "print the scripts instead of running them")
	recordFlag   = flag.Bool("record", false, "record Kafka's responses to the written scripts instead of comparing")
)

// suite is a set of scripts that run against one sidecar.
type suite struct {
	name     string
	scripts  []*script
	parallel int      // scripts in progress at once
	recorded bool     // compare with recorded responses instead of a running Kafka
	embedded bool     // use the embedded Kafka of `offset-sidecar dev` as the upstream
	args     []string // additional sidecar flags
}

func main() {
	flag.Parse()
	err := run()
	lab.Cleanup()
	if err != nil {
		fmt.Fprintln(os.Stderr, "oracle:", err)
		os.Exit(1)
	}
}

func run() error {
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; select scripts with -run", flag.Arg(0))
	}
	paths, err := lab.Setup()
	if err != nil {
		return err
	}
	dir := filepath.Join(paths.Root, "e2e", "oracle")
	suites, err := selectSuites(dir)
	if err != nil {
		return err
	}
	if *printFlag {
		for _, su := range suites {
			for _, s := range su.scripts {
				fmt.Print(s.text)
			}
		}
		return nil
	}
	o, err := newOracle(paths.Root, dir)
	if err != nil {
		return err
	}
	defer o.close()
	if *recordFlag {
		return o.record(suites)
	}
	for _, su := range suites {
		if err := o.check(su); err != nil {
			return fmt.Errorf("%s: %w", su.name, err)
		}
	}
	fmt.Printf("%d passed, %d failed\n", o.passed, o.failed)
	if o.failed > 0 {
		return fmt.Errorf("the sidecar's responses differ from those of Kafka %s", kafkaVersion)
	}
	return nil
}

// selectSuites returns the suites, reduced to the scripts that match -run.
func selectSuites(dir string) ([]suite, error) {
	match, err := regexp.Compile(*runFlag)
	if err != nil {
		return nil, fmt.Errorf("-run: %w", err)
	}
	groups, errGroups := writtenScripts(dir, "classic/*", "next/*", "quirks/*")
	txn, errTxn := writtenScripts(dir, "txn/*")
	consumer, errConsumer := randomScripts(randomConsumerScript, *consumerSeed)
	classic, errClassic := randomScripts(randomClassicScript, *classicSeed)
	if err := errors.Join(errGroups, errTxn, errConsumer, errClassic); err != nil {
		return nil, err
	}
	noMirror := []string{"--upstream-offsets", "off"}
	var selected []suite
	for _, su := range []suite{
		{name: "groups and offsets", scripts: groups, parallel: 24, recorded: true, embedded: true},
		{name: "transactions", scripts: txn, parallel: 8, recorded: true},
		{name: "random, consumer protocol", scripts: consumer, parallel: 8, args: noMirror},
		{name: "random, classic protocol", scripts: classic, parallel: 64, args: noMirror},
	} {
		su.scripts = slices.DeleteFunc(su.scripts, func(s *script) bool { return !match.MatchString(s.name) })
		if len(su.scripts) > 0 {
			selected = append(selected, su)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("no script matches -run %q", *runFlag)
	}
	return selected, nil
}

func writtenScripts(dir string, patterns ...string) ([]*script, error) {
	var all []*script
	for _, pattern := range patterns {
		files, err := filepath.Glob(filepath.Join(dir, "scripts", pattern+".txt"))
		if err != nil || len(files) == 0 {
			return nil, errors.Join(err, fmt.Errorf("no scripts match %s in %s", pattern, dir))
		}
		for _, file := range files {
			scripts, err := readScripts(file)
			if err != nil {
				return nil, err
			}
			all = append(all, scripts...)
		}
	}
	return all, nil
}

func randomScripts(generate func(seed uint64) (*script, error), firstSeed uint64) ([]*script, error) {
	var all []*script
	for _, seed := range testseed.Range(firstSeed, int(*countFlag)) {
		s, err := generate(seed)
		if err != nil {
			return nil, err
		}
		all = append(all, s)
	}
	return all, nil
}
