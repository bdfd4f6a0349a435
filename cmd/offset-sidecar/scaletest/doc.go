// Package scaletest checks that no command or HTTP route costs more than its job requires. It has a workload whose size
// can grow in each [Dimension], the [Operations] to run on it, and the rule for their [Cost].
//
// A test in the parent package runs them on the fake network and asserts the counts. The benchmark 'scale' in e2e/bench
// runs them as processes, at larger sizes, and adds CPU time and memory.
package scaletest
