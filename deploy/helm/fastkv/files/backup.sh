#!/usr/bin/env bash
# Back up this release, or all shards if it is one, to BACKUP_TO, and keep the newest BACKUP_KEEP backups.
set -euo pipefail
PATH=$PATH:/tools

arguments=(--remote "s3:$BACKUP_TO" --keep "$BACKUP_KEEP" --cluster "$RELEASE_NAME" --timeout 30)

# Every shard has a CronJob, so that none depends on another. A scheduled Job's name ends with its scheduled time, and
# one of the Jobs for that time does the work.
if [[ $JOB_NAME =~ ^$RELEASE_NAME-backup-([0-9]+)$ ]]; then
    arguments+=(--run "${BASH_REMATCH[1]}")
fi
exec fastkv shard backup "${arguments[@]}"
