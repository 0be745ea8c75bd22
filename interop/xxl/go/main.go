// xxl-job-executor-go, an executor of XXL-JOB, with the handlers of interop/check-job.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	xxl "github.com/xxl-job/xxl-job-executor-go"
)

// logs holds the lines of each run: this executor leaves logs to the application.
type logs struct {
	sync.Mutex
	lines map[int64][]string
}

func (l *logs) write(run int64, line string) {
	l.Lock()
	defer l.Unlock()
	l.lines[run] = append(l.lines[run], line)
}

func (l *logs) read(request *xxl.LogReq) *xxl.LogRes {
	l.Lock()
	defer l.Unlock()
	lines := l.lines[request.LogID]
	var content string
	if from := request.FromLineNum - 1; from >= 0 && from < len(lines) {
		content = strings.Join(lines[from:], "\n")
	}
	return &xxl.LogRes{Code: xxl.SuccessCode, Content: xxl.LogResContent{
		FromLineNum: request.FromLineNum, ToLineNum: len(lines), LogContent: content, IsEnd: true,
	}}
}

func main() {
	app := flag.String("app", "", "")
	port := flag.String("port", "", "")
	admin := flag.String("admin", "", "")
	token := flag.String("token", "", "")
	_ = flag.String("log", "", "not needed")
	flag.Parse()

	executor := xxl.NewExecutor(xxl.ServerAddr(*admin), xxl.AccessToken(*token), xxl.ExecutorIp("127.0.0.1"),
		xxl.ExecutorPort(*port), xxl.RegistryKey(*app))
	executor.Init()
	logs := &logs{lines: map[int64][]string{}}
	executor.LogHandler(logs.read)
	var failed sync.Map
	executor.RegTask("tick", func(_ context.Context, run *xxl.RunReq) string {
		logs.write(run.LogID, "tick "+run.ExecutorParams)
		return ""
	})
	executor.RegTask("fail", func(_ context.Context, run *xxl.RunReq) string {
		panic("failed as asked: " + run.ExecutorParams)
	})
	executor.RegTask("flaky", func(_ context.Context, run *xxl.RunReq) string {
		if _, again := failed.LoadOrStore(run.ExecutorParams, true); !again {
			panic("first attempt")
		}
		return ""
	})
	executor.RegTask("sleep", func(ctx context.Context, run *xxl.RunReq) string {
		ms, _ := strconv.Atoi(run.ExecutorParams)
		select {
		case <-ctx.Done():
			panic("interrupted")
		case <-time.After(time.Duration(ms) * time.Millisecond):
			return ""
		}
	})
	executor.RegTask("lines", func(_ context.Context, run *xxl.RunReq) string {
		count, _ := strconv.Atoi(run.ExecutorParams)
		for line := 1; line <= count; line++ {
			logs.write(run.LogID, fmt.Sprintf("line %d", line))
		}
		return ""
	})
	if err := executor.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
