# Writes orders until a file named `stop` exists, then reads them back. Prints one "name=value" per line.
require "active_record"
require "erb"
require "yaml"

class Order < ActiveRecord::Base
  self.table_name = "rails_orders"
end

$stdout.sync = true
run = ENV.fetch("RUN")
# A small cache makes the adapter free prepared statements at once, as a large application does after some time.
config = YAML.safe_load(ERB.new(File.read("database.yml")).result).fetch("production").merge("statement_limit" => 1)
ActiveRecord::Base.establish_connection(config.merge("schema_search_path" => "tenant,public", "variables" => { "work_mem" => "5MB" }))
raise "prepared statements are off" unless Order.connection.prepared_statements

Order.connection.create_table(Order.table_name, if_not_exists: true) { |table| table.text :name }
(0..).each do |number|
  break if File.exist?("stop")

  Order.transaction do
    order = Order.find_or_create_by!(name: "#{run} #{number}")
    Order.find(order.id)
  end
  puts "wrote=#{run} #{number}"
  sleep 0.05
end
settings = Order.connection.select_rows("SELECT current_setting('search_path'), current_setting('work_mem')")
raise "the session has lost its settings: #{settings}" unless settings == [["tenant, public", "5MB"]]

puts "stored=#{Order.where('starts_with(name, ?)', run).count}"
ActiveRecord::Base.establish_connection(config.merge("url" => ENV.fetch("LIBPQ_URL_RO")))
puts "read=#{Order.where('starts_with(name, ?)', run).exists?}"
