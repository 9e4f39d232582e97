# Alert rules for the metrics of admin.Metrics. The thresholds are meant for job queues; adjust them to your workload.
# In a cluster every node shows every queue and every member, so group these alerts by alertname, queue and node.
# A summary looks up the name of its node, and shows the id if no node reports one.
groups:
  - name: bourse
    rules:
      - alert: BourseDiskFull
        expr: bourse_disk_alarm == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Publishes are rejected because the disk is full."
          description: "Free disk space, or drain or purge the backlog."
      - alert: BourseDiskIsSick
        expr: bourse_disk_state{state!="ok"} unless ignoring (state) bourse_cluster_has_leader
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of a single process has the state {{ $labels.state }}."
          description: "Check the volume and the kernel's log."
      - alert: BourseDiskFillsUp
        expr: predict_linear(bourse_disk_space_available_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the disk will be full within four hours."
          description: "Look for a queue with a growing backlog."
      - alert: BourseOffsiteBehind
        expr: bourse_offsite_behind == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The uploads to the bucket are behind, or have failed."
          description: "Check the bucket and its credentials. The log has the error."
      - alert: BourseOffsiteReplaced
        expr: bourse_offsite_replaced == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Another instance has taken over the bucket, and this one still runs."
          description: "Stop this instance, and run only one for each prefix."
      - alert: BourseBackupIsOld
        expr: time() - (max by (job) (max_over_time(bourse_last_backup_timestamp_seconds[14d])) > 0) > 36 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The last backup is older than 36 hours."
          description: "Check the timer or job that takes the backups."
      - alert: BourseMemoryFull
        expr: bourse_memory_alarm == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Publishers are blocked by the memory limit."
          description: "Drain the backlog, or raise Options.MemoryLimit."
      - alert: BoursePublishesFail
        expr: rate(bourse_global_messages_nacked_total[5m]) > 0.05 * rate(bourse_global_messages_received_total[5m])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of the publishes fail."
          description: "Check the errors that the publishers receive."
      - alert: BourseConfirmsAreSlow
        expr: histogram_quantile(0.99, rate(bourse_publish_confirm_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 confirm latency is above one second."
          description: "Check the fsync latency of the disk, and look for backpressure from full queues."
      - alert: BourseMessagesAreUnroutable
        expr: increase(bourse_global_messages_unroutable_dropped_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Unroutable messages were dropped."
          description: "Check the bindings, or publish with Mandatory."
      - alert: BourseDeadLetters
        expr: bourse_queue_dead_letters > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "There are dead letters in {{ $labels.queue }}."
          description: "Inspect their errors, then replay or cancel them."
      - alert: BourseDeadLettersAreStuck
        expr: min_over_time(bourse_queue_messages_dying[10m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters are stuck in {{ $labels.queue }}."
          description: "Their dead-letter queue is full, or they are corrupt."
      - alert: BourseNoConsumers
        expr: bourse_queue_messages_ready > 0 and bourse_queue_consumers == 0 unless bourse_queue_dead_letters > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "There are ready messages in {{ $labels.queue }}, which has no consumer."
          description: "Start a worker for this queue."
      - alert: BourseQueueIsBehind
        expr: bourse_queue_lag_seconds > 900 and bourse_queue_consumers > 0 unless bourse_queue_paused > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A message has waited in {{ $labels.queue }} for over 15 minutes."
          description: "Increase the concurrency, or look for stuck handlers."
      - alert: BourseQueueIsNearlyFull
        expr: bourse_queue_limit_used_ratio > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.queue }} is above 90 % of its limit."
          description: "Increase the concurrency, or raise MaxMessages or MaxBytes."
      - alert: BourseOneGroupFillsQueue
        expr: >-
          bourse_queue_largest_group_backlog
          > 0.8 * (bourse_queue_messages_ready + bourse_queue_messages_delayed - bourse_queue_messages_suspended)
          and (bourse_queue_limit_used_ratio > 0.5 or bourse_queue_largest_group_backlog > 100000)
          unless bourse_queue_dead_letters > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "One message group has over 80 % of the backlog of {{ $labels.queue }}."
          description: "Find it with bourse groups or in the web UI. Queue.GroupMaxMessages limits each group."
      - alert: BourseGroupsArePaused
        expr: bourse_queue_groups_paused > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.queue }} has had paused message groups for a day."
          description: "List them with bourse groups -configured, and resume those that were forgotten."
      - alert: BourseDeliveriesFail
        expr: rate(bourse_queue_messages_failed_total[5m]) > 0.1 * rate(bourse_queue_messages_delivered_total[5m])
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 10 % of the deliveries of {{ $labels.queue }} fail."
          description: "The web UI lists the retrying jobs with their errors."
      - alert: BourseJobsAreFailing
        expr: bourse_job_problems{reason="jobs_failing"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Most jobs of {{ $labels.queue }}, or of one of its kinds, fail."
          description: "bourse stats has the error, and the web UI links to the jobs."
      - alert: BourseKindIsUnknown
        expr: bourse_job_problems{reason="unknown_kind"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No worker has a handler for some jobs in {{ $labels.queue }}."
          description: "bourse stats names the kind. Deploy its handler, or cancel the jobs."
      - alert: BourseHandlerIsStuck
        expr: bourse_job_problems{reason="handler_stuck"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A handler of {{ $labels.queue }} still runs although its context has ended."
          description: "bourse stats names the worker, whose log has the stack. Restart it."
      - alert: BourseJobIsSuspectedOfCrashes
        expr: bourse_job_problems{reason="crash_suspect"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A job in {{ $labels.queue }} was unacked in several crashes in a row."
          description: "bourse stats names the job. Fix its handler, or cancel it."
      - alert: BourseWorkerIsFailing
        expr: bourse_job_problems{reason="worker_failing"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A worker of {{ $labels.queue }} fails jobs that other workers complete."
          description: "bourse stats names the worker. Repair or stop it."
      - alert: BourseGroupIsBlocked
        expr: bourse_job_problems{reason="group_blocked"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A message group in {{ $labels.queue }} waits behind a failing job."
          description: "bourse stats names the group and the job. Fix the cause and promote the job, or cancel it."
      - alert: BourseJobKeepsReturning
        expr: bourse_job_problems{reason="job_returning"} > 0 unless ignoring (reason) bourse_job_problems{reason="unknown_kind"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A job in {{ $labels.queue }} keeps coming back without a failure."
          description: "bourse stats names the job. Find the consumer that releases it, or cancel it."
      - alert: BourseOptionIsIgnored
        expr: bourse_job_problems{reason="option_ignored"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Jobs are enqueued to {{ $labels.queue }} with an option that has no effect there."
          description: "bourse stats names the option, and the setting that the queue lacks."
      - alert: BourseScheduleIsBlocked
        expr: bourse_schedule_blocked == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} is blocked."
          description: "Stats.Schedules has the reason."
      - alert: BourseScheduleIsUnroutable
        expr: bourse_schedule_unroutable == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The schedule {{ $labels.schedule }} reaches no queue, so its runs are dropped."
          description: "Correct its routing key, or declare its queue or binding. bourse stats says what is missing."
      - alert: BourseFlowsNeedAttention
        expr: bourse_flows_needing_attention{reason!="compensation"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Flows wait for a {{ $labels.reason }}."
          description: "bourse flows -attention lists them. Retry them, skip their dead steps, or cancel them."
      - alert: BourseFlowIsNotUndone
        expr: bourse_flows_needing_attention{reason="compensation"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "OnFailure of a flow is dead or was removed, so its work is not undone."
          description: "bourse flows -attention names the flow. Replay the dead letter of OnFailure, or undo the work by hand."
      - alert: BourseOutboxIsBehind
        expr: bourse_outbox_oldest_age_seconds > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Jobs wait in the outbox table {{ $labels.table }}."
          description: "If rows are held, their column reason says why. Otherwise check that an instance runs the relay, and read its log."
      - alert: BourseOutboxIsUnreadable
        expr: bourse_outbox_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The outbox table {{ $labels.table }} cannot be read."
          description: "Check the database, the pool of connections, and that the tables exist."
      - alert: BourseNoLeader
        expr: bourse_cluster_has_leader == 0 or bourse_cluster_leaderless_queues > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "This node knows no leader for some queues, or for the metadata group."
          description: "Check that a majority of the nodes is up and connected."
      - alert: BourseNoMajority
        expr: bourse_cluster_problem{kind="no_majority"} == 1 unless bourse_cluster_problem{node="0"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has no quorum, so its publishes and acks are blocked."
          description: "Start the missing members, or repair the network."
      - alert: BourseClusterAtRisk
        expr: bourse_cluster_problem{kind="at_risk"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "One more failure stops the cluster."
          description: "Bring back the members that are not up, and stop no other. bourse cluster names them."
      - alert: BourseSingleCopy
        expr: bourse_cluster_problem{kind="single_copy"} == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} confirms messages on its own disk alone."
          description: "Start the other nodes with empty directories. Until they vote, the loss of that disk loses confirmed messages."
      - alert: BourseQueuesAreUnderReplicated
        expr: bourse_cluster_problem{kind="under_replicated"} == 1
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "Some queues lack a replica, so one more failure stops them."
          description: "bourse cluster names the queues, and the node to start or replace."
      - alert: BourseTooFewNodes
        expr: bourse_cluster_problem{kind="too_few_nodes"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Some queues want more replicas than the cluster has nodes."
          description: "Add nodes, or lower the number of replicas. bourse cluster names the queue."
      - alert: BourseTooFewGroups
        expr: bourse_cluster_problem{kind="too_few_groups"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Queues share too few Raft groups to use all nodes."
          description: "Nothing is at risk. bourse cluster says how to spread them."
      - alert: BourseNewcomerWaits
        expr: bourse_cluster_problem{kind="newcomer_waits"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} is new, and is not ready until it has taken over a vote or replicas."
          description: "Rolling updates wait for it. bourse cluster says what it waits for."
      - alert: BourseMemberIsUnreachable
        expr: bourse_cluster_problem{kind="unreachable"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} does not respond."
          description: "Check its process, its name in DNS and the network."
      - alert: BourseLinkIsBroken
        expr: bourse_cluster_problem{kind="broken_link"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The link from node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.from | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.from }}{{ end }} to node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} is broken."
          description: "A third node relays their traffic, and bourse cluster names it. Check the firewalls, routes and MTU between the two."
      - alert: BourseCertificateIsUnusable
        expr: bourse_cluster_problem{kind="certificate"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A certificate or a secret of node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} does not work."
          description: "bourse cluster says what is wrong with it."
      - alert: BourseOtherCluster
        expr: bourse_cluster_problem{kind="other_cluster"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} belongs to another cluster."
          description: "Compare Config.Cluster and the volumes of the nodes. bourse cluster has the details."
      - alert: BourseOtherMembers
        expr: bourse_cluster_problem{kind="other_members"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has a different member list than its peers."
          description: "Give all nodes the same Config.Members."
      - alert: BourseDuplicateNode
        expr: bourse_cluster_problem{kind="duplicate_node"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Two processes run as node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }}."
          description: "Stop the copy, or give it its own NodeID and directory."
      - alert: BourseMemberHasStaleData
        expr: bourse_cluster_problem{kind="stale_data"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has stale or corrupt data, and cannot rejoin automatically."
          description: "bourse cluster names the remedy."
      - alert: BourseMemberDiskFull
        expr: bourse_cluster_problem{kind="disk_full"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has no disk space for new messages."
          description: "Enlarge its volume, or consume or purge the backlog."
      - alert: BourseMemberIsOutOfFiles
        expr: bourse_cluster_problem{kind="out_of_files"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} cannot open or create files."
          description: "Free file descriptors or inodes. bourse cluster shows the error."
      - alert: BourseMemberDiskHangs
        expr: bourse_cluster_problem{kind="disk_hung"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has a disk that hangs."
          description: "Check its volume, and restart it. bourse cluster shows the cause."
      - alert: BourseMemberCannotReadItsDisk
        expr: bourse_cluster_problem{kind="disk_errors"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} cannot read its data, or some of it."
          description: "Check its volume. bourse cluster shows the error."
      - alert: BourseMemberDiskIsSlow
        expr: bourse_cluster_problem{kind="disk_slow"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has a disk that is much slower than those of the others."
          description: "Check its volume, and what else uses it."
      - alert: BourseMemberClockIsWrong
        expr: bourse_cluster_problem{kind="clock_skew"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has a clock that differs from the time of the cluster."
          description: "Synchronize the clock."
      - alert: BourseNodeWasRemoved
        expr: bourse_cluster_problem{kind="removed"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} was removed from its cluster, and serves no calls."
          description: "Stop its process. To add the machine again, start it with an empty directory."
      - alert: BourseNodeCannotJoin
        expr: bourse_cluster_problem{kind="joining"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has not formed or joined a cluster, and serves no calls."
          description: "Check Config.Join and Config.Expect. bourse cluster says what the node waits for."
      - alert: BourseMemberIsRejoining
        expr: bourse_cluster_problem{kind="rejoining"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has lost its data, and has not rejoined yet."
          description: "It needs a majority of the other members. bourse cluster says what it waits for."
      - alert: BourseMemberRunsOldRelease
        expr: bourse_cluster_problem{kind="old_release"} == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ if eq $labels.node `0` }}The cluster holds the features of its new release back.{{ else }}Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} lacks features that the other members have.{{ end }}"
          description: "Finish the upgrade, and restart the nodes without HoldFeatures."
      - alert: BourseDefinitionsDiffer
        expr: bourse_cluster_problem{kind="other_definitions"} == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The nodes have different definitions files, so users and policies depend on the node."
          description: "Give all nodes the same file. bourse cluster shows their digests."
      - alert: BourseMemberIsNotUp
        expr: bourse_cluster_member_up == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has not been up for 15 minutes."
          description: "bourse cluster shows its state and its lag."
      - alert: BourseMemberChangeIsStuck
        expr: bourse_cluster_member_changing == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} has been joining or leaving for an hour."
          description: "bourse cluster shows the progress, and what the change waits for."
      - alert: BourseVotersAreMissing
        expr: bourse_cluster_voters < bourse_cluster_voters_wanted
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has fewer voters than it should have."
          description: "Start more nodes, or lower the number with bourse cluster voters."
      - alert: BourseQueuesAreStopped
        expr: bourse_cluster_stopped_queues > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} queues take no calls, since too few of their replicas are up."
          description: "bourse cluster names the queues, and the nodes to start."
      - alert: BourseMovesArePaused
        expr: bourse_cluster_moves_paused == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Moves have been paused for an hour, so lost replicas are not rebuilt."
          description: "Resume them with bourse cluster moves resume."
      - alert: BourseMemberDiskFillsUp
        expr: predict_linear(bourse_cluster_member_disk_available_bytes[1h], 4 * 3600) < 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the disk of node {{ with printf `bourse_cluster_member_info{node=%q}` $labels.node | query }}{{ . | first | label `name` }}{{ else }}{{ $labels.node }}{{ end }} will be full within four hours."
          description: "Look for a queue with a growing backlog."
