// Four small applications, each with its test. docs/develop/test.md explains their mistakes.
package main

import (
	"fmt"
	"os"

	"github.com/apache/rocketmq-client-go/v2/rlog"
)

var examples = map[string]func(corrected bool) error{
	"double-charge":  doubleCharge,
	"early-rollback": earlyRollback,
	"ignored-error":  ignoredError,
	"mixed-tags":     mixedTags,
}

func main() {
	if len(os.Args) != 3 || examples[os.Args[1]] == nil || (os.Args[2] != "faulty" && os.Args[2] != "corrected") {
		fmt.Fprintln(os.Stderr, "usage: examples double-charge|early-rollback|ignored-error|mixed-tags faulty|corrected")
		os.Exit(2)
	}
	rlog.SetLogLevel("fatal")
	if err := examples[os.Args[1]](os.Args[2] == "corrected"); err != nil {
		fmt.Println("FAILED:", err)
		os.Exit(1)
	}
}
