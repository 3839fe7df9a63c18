#!/usr/bin/env bash
# Stream a backup to BACKUP_TO, verify the stored copy, and keep this release's newest BACKUP_KEEP backups.
set -euo pipefail
directory=s3:${BACKUP_TO%/}
file=$directory/$RELEASE_NAME-$(date -u +%Y%m%dT%H%M%SZ).fkvbackup
ours="/$RELEASE_NAME-????????T??????Z.fkvbackup"

# rclone also stores a truncated stream, so a backup gets its name only once it is verified.
fastkv snapshot save - --cluster "$RELEASE_NAME" | /tools/rclone rcat "$file.partial"
/tools/rclone cat "$file.partial" | fastkv snapshot status -
/tools/rclone moveto "$file.partial" "$file"
echo "saved ${file#s3:}"

/tools/rclone delete --min-age 1d --include "$ours.partial" "$directory"
/tools/rclone lsf --files-only --include "$ours" "$directory" | sort | head -n "-$BACKUP_KEEP" | while read -r old; do
    /tools/rclone deletefile "$directory/$old"
    echo "deleted $old"
done
