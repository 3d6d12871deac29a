# The arguments are the URLs of the Service and of each node.
# DNS may cache for 30 s that a replaced pod's name doesn't exist.
waits=40
for url; do
  address=${url#*://}
  until getent hosts "${address%:*}" > /dev/null || [ $((waits -= 1)) -lt 0 ]; do sleep 1; done
done
tailrace cluster status
read -r id < /proc/sys/kernel/random/uuid
stream="helm-test/$id"
tailrace streams create "$stream"
trap 'tailrace streams rm "$stream"' EXIT
for url; do
  echo "Appending through $url"
  echo "$url" | tailrace append "$stream" --server "$url"
done
records=$(tailrace read "$stream" --consistency linearizable)
if [ "$records" != "$(printf '%s\n' "$@")" ]; then
  echo "The stream $stream doesn't have the appended records, but: $records" >&2
  exit 1
fi
echo "All records were read back."
