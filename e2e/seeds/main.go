// Seeds writes random scripts of the consumer protocol (KIP-848), for the oracle that .ci/oracle runs: the oracle's own random
// scripts have classic requests only.
//
//	go run ./e2e/seeds -from 1 -count 500 FOLDER
//
// Nothing in a script depends on time, if Kafka has group.consumer.assignment.interval.ms=0. Members have ids of their own, and the
// assignor range: Kafka's uniform one goes by the order of a hash map. Patterns are left to written scripts, as Kafka resolves them
// some time later.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
)

func main() {
	from := flag.Uint64("from", 1, "the first seed")
	count := flag.Uint64("count", 500, "how many scripts")
	steps := flag.Int("steps", 60, "requests in a script")
	if flag.Parse(); flag.NArg() != 1 {
		fmt.Fprintln(os.Stderr, "seeds: name one folder for the scripts, after the flags")
		os.Exit(2)
	}
	if err := write(flag.Arg(0), *from, *count, *steps); err != nil {
		fmt.Fprintln(os.Stderr, "seeds:", err)
		os.Exit(1)
	}
}

func write(folder string, from, count uint64, steps int) error {
	if err := os.MkdirAll(folder, 0o755); err != nil {
		return err
	}
	for seed := from; seed < from+count; seed++ {
		if err := os.WriteFile(filepath.Join(folder, fmt.Sprint(seed, ".txt")), []byte(script(seed, steps)), 0o644); err != nil {
			return err
		}
	}
	return nil
}
